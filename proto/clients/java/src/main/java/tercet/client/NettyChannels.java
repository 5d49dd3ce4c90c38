package tercet.client;

import io.grpc.ManagedChannel;
import io.grpc.netty.GrpcSslContexts;
import io.grpc.netty.NettyChannelBuilder;
import io.netty.handler.ssl.SslContext;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLException;

/** The default channels. Only they name Netty, so a program that supplies its own needs none. */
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
    return (certificates == null ? builder.usePlaintext() : builder.sslContext(tls(certificates))).build();
  }

  private static SslContext tls(Certificates certificates) {
    try {
      // Some builds of Netty offer TLS 1.3 only if they are asked for it by name.
      return GrpcSslContexts.forClient()
          .protocols("TLSv1.3")
          .keyManager(certificates.key(), certificates.chain())
          .trustManager(certificates.nodeAuthorities())
          .build();
    } catch (SSLException | IllegalStateException | UnsupportedOperationException withoutAlpn) {
      try {
        return new JdkTls(certificates);
      } catch (GeneralSecurityException | IOException | NoSuchMethodException error) {
        error.addSuppressed(withoutAlpn);
        throw new IllegalStateException("neither Netty nor this JDK can speak TLS 1.3 with ALPN", error);
      }
    }
  }
}
