-- The tables of a version of the projection. Each version has a schema of its own.

CREATE TABLE progress (
    token      text NOT NULL,
    last_index bigint NOT NULL,
    only_row   boolean PRIMARY KEY DEFAULT true CHECK (only_row)
);
INSERT INTO progress VALUES ('', 0);
CREATE TABLE orders (
    subject      text PRIMARY KEY,
    placed_index bigint NOT NULL,
    placed_tags  jsonb NOT NULL,
    details      jsonb NOT NULL,
    state        text NOT NULL DEFAULT 'placed',
    events       integer NOT NULL DEFAULT 1
);
