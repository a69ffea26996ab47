// A session numbers submissions, so that the cluster appends each only once.

/** The number of responses that the cluster remembers for a session. Within it, every pending submission can be repeated. */
const SEQUENCES_MAX = 1_024;
/** The Java SDK has the same form. */
const TICKET_KEY = /^raftlog-session\/([1-9]\d{0,14})\/(.+)$/;

export class Session {
  /** The sequences up to this one have ended. */
  acknowledged = 0;
  #last = 0;
  /** The higher sequences that have ended. */
  readonly #ended = new Set<number>();

  constructor(readonly id: string) {}

  /** The number of sequences that can begin now. */
  get room(): number {
    return SEQUENCES_MAX - (this.#last - this.acknowledged);
  }

  /** It needs room. */
  begin(): Ticket {
    return { session: this, sequence: ++this.#last };
  }

  /** For a sequence that nobody will repeat. */
  end(sequence: number): void {
    if (sequence > this.#last) return;
    this.#ended.add(sequence);
    while (this.#ended.delete(this.acknowledged + 1)) this.acknowledged++;
  }
}

/** The place of a submission in a session. */
export interface Ticket {
  session: Session;
  sequence: number;
}

/** The text with which a later call, also of another process, repeats the submission. It takes the place of an idempotency key. */
export function toKey({ session, sequence }: Ticket): string {
  return `raftlog-session/${sequence}/${session.id}`;
}

/** Its session acknowledges nothing, because other sequences may be pending. */
export function fromKey(key: string): Ticket | undefined {
  const [, sequence, id] = TICKET_KEY.exec(key) ?? [];
  return id === undefined ? undefined : { session: new Session(id), sequence: Number(sequence) };
}
