package tercet.client;

import io.grpc.ManagedChannel;
import io.grpc.netty.GrpcSslContexts;
import io.grpc.netty.NettyChannelBuilder;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLException;

/** The default channels. No other class names Netty, so a program that supplies its own needs none. */
final class NettyChannels {
  private NettyChannels() {}

  static ManagedChannel open(String host, int port, Certificates certificates) {
    NettyChannelBuilder builder =
        NettyChannelBuilder.forAddress(host, port)
            .keepAliveTime(10, TimeUnit.SECONDS)
            .keepAliveTimeout(6, TimeUnit.SECONDS)
            .disableRetry()
            // Whatever proxy the JVM or the environment names.
            .proxyDetector(address -> null)
            .disableServiceConfigLookUp()
            // The client's listeners never block.
            .directExecutor();
    if (certificates == null) {
      return builder.usePlaintext().build();
    }
    try {
      // Some builds of Netty offer TLS 1.3 only if they are asked for it by name.
      return builder
          .sslContext(
              GrpcSslContexts.forClient()
                  .protocols("TLSv1.3")
                  .keyManager(certificates.key(), certificates.chain())
                  .trustManager(certificates.nodeAuthorities())
                  .build())
          .build();
    } catch (SSLException | IllegalStateException | UnsupportedOperationException error) {
      throw new IllegalStateException("Netty cannot speak TLS 1.3 with ALPN here. With Debian's Netty, java.library.path needs libnetty_tcnative.so", error);
    }
  }
}
