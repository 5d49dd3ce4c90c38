"""HTTP/2 by hand, for what a gRPC library would not send."""

import select
import socket

import h2.config
import h2.connection
import h2.exceptions
import h2.settings

HERE = "127.0.0.2"


def dial(port, rcvbuf=None):
    end = socket.socket()
    if rcvbuf:
        end.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, rcvbuf)
    end.bind((HERE, 0))
    end.settimeout(5)
    end.connect(("127.0.0.1", port))
    return end


class Http2:
    """One connection of a client that follows the protocol as far as the attack wants it to."""

    def __init__(self, port, window=None, rcvbuf=None):
        self.socket = dial(port, rcvbuf)
        config = h2.config.H2Configuration(client_side=True, validate_outbound_headers=False)
        self.h2 = h2.connection.H2Connection(config)
        if window is not None:
            self.h2.local_settings = h2.settings.Settings(
                client=True, initial_values={h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: window}
            )
        self.h2.initiate_connection()
        self.flush()

    def flush(self):
        self.socket.sendall(self.h2.data_to_send())

    def turn(self, seconds=0.0):
        """Reads what has come and answers as the protocol asks. False: the connection has ended."""
        if not select.select([self.socket], [], [], seconds)[0]:
            return True
        try:
            data = self.socket.recv(1 << 16)
            if not data:
                return False
            self.h2.receive_data(data)
            self.flush()
        except (OSError, h2.exceptions.ProtocolError):
            return False
        return True

    def open(self, path, end=False):
        """A new stream, or None while the other end allows no more."""
        if self.h2.open_outbound_streams >= self.h2.remote_settings.max_concurrent_streams:
            return None
        stream = self.h2.get_next_available_stream_id()
        headers = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "a")]
        headers += [("content-type", "application/grpc"), ("te", "trailers")]
        self.h2.send_headers(stream, headers, end_stream=end)
        return stream

    def send(self, stream, data):
        """As much as the windows let through; gives how much."""
        room = min(self.h2.local_flow_control_window(stream), self.h2.max_outbound_frame_size, len(data))
        if room > 0:
            self.h2.send_data(stream, data[:room])
        return max(room, 0)
