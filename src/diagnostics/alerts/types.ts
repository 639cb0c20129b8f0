/** The receivers of alerts as the API reports them. Field names are a stable interface. */

export interface AlertReceiverView {
  readonly id: string;
  readonly format: "json" | "slack" | "discord" | "ntfy" | "heartbeat";
  /** The host of its URL. The rest is secret. */
  readonly host: string;
  /** The number of messages that wait for delivery. */
  readonly queued: number;
  /** The number of attempts that have failed since the last success, and the error of the latest. */
  readonly failures: number;
  readonly error: string;
}

export interface AlertReceiverList {
  readonly receivers: readonly AlertReceiverView[];
}

export interface AlertTest {
  readonly delivered: boolean;
  readonly error: string;
}
