package tercet.client;

import io.grpc.ManagedChannel;

/** Makes a client's channels. Supply your own to choose the transport, such as grpc-netty-shaded, or the store of the keys. */
@FunctionalInterface
public interface Channels {
  /**
   * Makes a new channel to one node. The client shuts it down, and asks again when its certificates are renewed or it has many
   * readers. The channel must not retry or hedge: the client has to see every attempt.
   *
   * @param certificates null if the client has no certificates
   */
  ManagedChannel open(String host, int port, Certificates certificates);
}
