/** The JSON of `GET /skein/v1/events`. */

/** A stored event. Fields may be added but never renamed. */
export interface StoredEvent {
  /** Milliseconds since the epoch. */
  readonly at: number;
  readonly type: string;
  readonly action: string;
  readonly id: string;
  readonly attributes: Readonly<Record<string, string>>;
}

export interface EventQuery {
  /** Search terms that must all occur in the event, such as a name or an id. */
  readonly about: string;
  /** Return events before this time; 0 returns the newest. */
  readonly before: number;
  readonly limit: number;
  /** Event types to leave out. */
  readonly exclude?: readonly string[];
}
