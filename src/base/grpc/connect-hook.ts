/**
 * Hooks into the connection setup of grpc-js. It uses a private interface of that library, because the public
 * interfaces give no access to a connection's socket, and call `checkServerIdentity` only for a chain that OpenSSL
 * accepts. `test/unit/base/grpc/connect-hook.test.ts` fails if the private interface changes.
 */
import type { Socket } from "node:net";
import type { ChannelCredentials } from "@grpc/grpc-js";

export interface ConnectHooks {
  /** Gets each TCP socket before its handshake. */
  readonly dialled?: (socket: Socket) => void;
  /** Gets the socket after its handshake, before any request is sent. Throws to refuse it. */
  readonly secured?: (socket: Socket) => void;
}

export function withConnectHooks(inner: ChannelCredentials, { dialled, secured }: ConnectHooks): ChannelCredentials {
  const hooked: ChannelCredentials = Object.create(inner);
  hooked._createSecureConnector = (...args) => {
    const connector = inner._createSecureConnector(...args);
    return {
      waitForReady: () => connector.waitForReady(),
      getCallCredentials: () => connector.getCallCredentials(),
      destroy: () => connector.destroy(),
      async connect(socket) {
        dialled?.(socket);
        const connected = await connector.connect(socket);
        try {
          secured?.(connected.socket);
        } catch (error) {
          connected.socket.destroy();
          throw error;
        }
        return connected;
      },
    };
  };
  return hooked;
}
