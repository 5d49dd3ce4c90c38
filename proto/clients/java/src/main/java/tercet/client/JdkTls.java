package tercet.client;

import io.netty.buffer.ByteBufAllocator;
import io.netty.handler.ssl.SslContext;
import java.io.IOException;
import java.lang.reflect.Method;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.X509Certificate;
import java.util.Arrays;
import java.util.List;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSessionContext;
import javax.net.ssl.TrustManagerFactory;

/**
 * The JDK's TLS for a Netty that cannot use its ALPN, such as Debian's. That Netty's own way is OpenSSL, whose native library keeps the
 * class loader of its application for ever. gRPC turns on the check of the host's name.
 */
final class JdkTls extends SslContext {
  private final SSLContext context = SSLContext.getInstance("TLSv1.3");
  /** The first releases of Java 8 lack it. */
  private final Method setProtocols = SSLParameters.class.getMethod("setApplicationProtocols", String[].class);

  JdkTls(Certificates certificates) throws GeneralSecurityException, IOException, NoSuchMethodException {
    char[] noPassword = {};
    KeyStore own = emptyStore();
    own.setKeyEntry("client", certificates.key(), noPassword, certificates.chain());
    KeyManagerFactory keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    keys.init(own, noPassword);
    KeyStore authorities = emptyStore();
    for (X509Certificate authority : certificates.nodeAuthorities()) {
      authorities.setCertificateEntry("authority-" + authorities.size(), authority);
    }
    TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(authorities);
    context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
  }

  private static KeyStore emptyStore() throws GeneralSecurityException, IOException {
    KeyStore store = KeyStore.getInstance("JKS");
    store.load(null, null);
    return store;
  }

  @Override
  public SSLEngine newEngine(ByteBufAllocator allocator, String host, int port) {
    SSLEngine engine = context.createSSLEngine(host, port);
    engine.setUseClientMode(true);
    SSLParameters parameters = engine.getSSLParameters();
    parameters.setProtocols(new String[] {"TLSv1.3"});
    try {
      setProtocols.invoke(parameters, (Object) new String[] {"h2"});
    } catch (ReflectiveOperationException impossible) {
      throw new IllegalStateException(impossible);
    }
    engine.setSSLParameters(parameters);
    return engine;
  }

  @Override
  public SSLEngine newEngine(ByteBufAllocator allocator) {
    return newEngine(allocator, null, -1);
  }

  /** gRPC requires that the negotiated protocol is one of these. Netty cannot ask such an engine, and reports null. Only h2 is offered. */
  @Override
  @SuppressWarnings("deprecation")
  public io.netty.handler.ssl.ApplicationProtocolNegotiator applicationProtocolNegotiator() {
    return () -> Arrays.asList("h2", null);
  }

  @Override
  public boolean isClient() {
    return true;
  }

  @Override
  public List<String> cipherSuites() {
    return Arrays.asList(context.getDefaultSSLParameters().getCipherSuites());
  }

  @Override
  public SSLSessionContext sessionContext() {
    return context.getClientSessionContext();
  }

  @Override
  public long sessionCacheSize() {
    return sessionContext().getSessionCacheSize();
  }

  @Override
  public long sessionTimeout() {
    return sessionContext().getSessionTimeout();
  }
}
