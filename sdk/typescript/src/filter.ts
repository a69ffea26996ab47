// The filters of reads, consumers, conditions and commands.

/** Operations that have one of the subjects or prefixes, and match the tags. Without any field, all operations. */
export interface Filter {
  subjects?: readonly string[];
  prefixes?: readonly string[];
  /** Alternatives, of which an operation needs all tags: `[["a", "b"], ["c"]]` selects those with both a and b, and those with c. */
  tags?: readonly (readonly string[])[];
}

/** Holds if no operation that its filter selects has a higher index than `unchangedSince`, usually `searchedThrough` of a read. */
export interface Condition extends Filter {
  /** In place of a filter: whatever a read without one returns. */
  all?: boolean;
  unchangedSince: number;
}

const FILTER_SHAPE = 'a filter is an object such as { subjects: ["orders/1"] }, { prefixes: ["orders/"] } or { tags: [["course:1"]] }';

export function isFiltered({ subjects, prefixes, tags }: Filter): boolean {
  return Boolean(subjects ?? prefixes ?? tags);
}

/** The subject that all selected operations have, if there is one. */
export function onlySubject({ subjects, prefixes }: Filter): string | undefined {
  const listed = [subjects ?? []].flat();
  return listed.length === 1 && !prefixes?.length ? listed[0] : undefined;
}

/** A call reads its filter again for each attempt, page and condition, so it needs one that its caller cannot change meanwhile. */
export function copyFilter({ subjects, prefixes, tags }: Filter): Filter {
  return JSON.parse(JSON.stringify({ subjects, prefixes, tags })) as Filter;
}

function isListOf(value: unknown, isItem: (item: unknown) => boolean): boolean {
  return Array.isArray(value) && value.length > 0 && Array.from(value).every(isItem);
}

/** A URL joins the tags of an alternative with commas. The cluster checks the rest. */
function isTag(tag: unknown): boolean {
  return typeof tag === "string" && tag !== "" && !tag.includes(",");
}

/** An empty list or a filter of another shape is most likely a mistake, and must not select more. */
export function filterMistake(filter: Filter): string | undefined {
  const { subjects, prefixes, tags } = filter;
  const hasOtherShape = typeof filter !== "object" || Array.isArray(filter) || "subject" in filter || "prefix" in filter;
  const names = [subjects ?? [], prefixes ?? []].flat();
  if (subjects || prefixes ? names.some((it) => typeof it !== "string") : hasOtherShape) return FILTER_SHAPE;
  if ((subjects || prefixes) && names.length === 0) return "the filter is empty: give a subject or a prefix, or omit both lists for all operations";
  if (tags === undefined || tags === null ? "tag" in filter : !isListOf(tags, (alternative) => isListOf(alternative, isTag))) {
    return 'the tags of a filter are invalid: give tags: [["a", "b"], ["c"]] for both a and b, or c, with nothing empty and no comma in a tag';
  }
  return undefined;
}

export function toWireCondition(condition: Condition): object {
  const { subjects, prefixes, tags, all } = condition;
  // JSON would leave out an index that is undefined. The node refuses null.
  const since = { unchanged_since: condition.unchangedSince ?? null };
  if (all) return { all, ...since };
  // A node without tags knows only `subject`.
  const subject = tags ? undefined : onlySubject(condition);
  return subject === undefined ? { subjects, prefixes, tags, ...since } : { subject, ...since };
}
