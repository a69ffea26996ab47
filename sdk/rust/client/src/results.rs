//! Finds state machines that have diverged: they gave different results for the same operation.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use raftlog_proto::v1::GetResultHashesResponse;

/// The results of the members of a cluster, compared operation by operation.
///
/// An operation counts as far as several members know its result. A missing result is unknown, and never a difference.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResultComparison {
    /// Number of operations whose results are known from several members.
    pub compared: u64,
    /// Index of the last of them; 0 if there is none.
    pub compared_up_to: u64,
    /// Numbers of the nodes whose results were compared, in ascending order.
    pub nodes: Vec<u32>,
    /// A state machine declares that results may differ between members, so that [`ResultComparison::differences`] are no faults.
    pub may_differ: bool,
    /// The first operation whose results differ, and each later operation that separates further members. Ascending by index.
    ///
    /// Members in the minority are not compared any further.
    pub differences: Vec<ResultDifference>,
}

/// An operation for which members gave different results. Its text is one line without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultDifference {
    /// Index of the operation.
    pub index: u64,
    /// Numbers of the nodes, in groups with the same result, the largest first. Members without a known result are in no group.
    pub sides: Vec<Vec<u32>>,
    /// The first group is a majority of all members.
    pub has_majority: bool,
}

impl ResultComparison {
    /// Compares the results of members that responded to `GetResultHashes`. Members that did not respond are left out of `responses`,
    /// but count in `members`, of which a majority is needed to call others a minority.
    ///
    /// Responses of other clusters than `cluster_id` are ignored, and so is everything in a response after indexes that do not ascend.
    pub fn new(cluster_id: u64, members: usize, responses: &[GetResultHashesResponse]) -> Self {
        let mut comparison = Self::default();
        let mut known = BTreeMap::new();
        for response in responses
            .iter()
            .filter(|response| response.cluster_id == cluster_id)
        {
            comparison.may_differ |= response.results_may_differ;
            // A member may have responded twice.
            known
                .entry(response.node)
                .or_insert_with(|| ascending(response).peekable());
        }
        let mut nodes = BTreeSet::new();
        let mut apart = BTreeSet::new();
        let mut results = Vec::new();
        while let Some(index) = known.values_mut().filter_map(|next| Some(next.peek()?.0)).min() {
            results.clear();
            for (&node, next) in &mut known {
                results.extend(next.next_if(|(at, _)| *at == index).map(|(_, hash)| (node, hash)));
            }
            let Some((_, first)) = results.first().filter(|_| results.len() > 1) else {
                continue;
            };
            comparison.compared += 1;
            comparison.compared_up_to = index;
            nodes.extend(results.iter().map(|(node, _)| *node));
            if results.iter().all(|(_, hash)| hash == first) {
                continue;
            }
            // Diverged members may differ at every later operation.
            if separate(&results, &mut apart) {
                let difference = ResultDifference::new(index, members, &results);
                known.retain(|node, _| !difference.minority().contains(node));
                comparison.differences.push(difference);
            }
        }
        comparison.nodes = nodes.into_iter().collect();
        comparison
    }

    /// The first operation whose results differ although they should not.
    pub fn diverged(&self) -> Option<&ResultDifference> {
        self.differences.first().filter(|_| !self.may_differ)
    }

    /// The members in the minority at any of the differences, in ascending order.
    ///
    /// `None` if members differ of which neither is among them: then it is unknown which state is right.
    pub fn minority(&self) -> Option<Vec<u32>> {
        let minority = self.differences.iter().flat_map(ResultDifference::minority);
        let minority: BTreeSet<u32> = minority.collect();
        let is_settled = |difference: &ResultDifference| {
            let remaining = difference.sides.iter();
            let remaining = remaining.filter(|side| side.iter().any(|node| !minority.contains(node)));
            remaining.count() <= 1
        };
        self.differences
            .iter()
            .all(is_settled)
            .then(|| minority.iter().copied().collect())
    }
}

impl ResultDifference {
    fn new(index: u64, members: usize, results: &[(u32, u64)]) -> Self {
        let mut sides: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
        for &(node, hash) in results {
            sides.entry(hash).or_default().push(node);
        }
        let mut sides: Vec<Vec<u32>> = sides.into_values().collect();
        sides.sort_by_key(|side| (Reverse(side.len()), side.first().copied()));
        let has_majority = sides.first().is_some_and(|side| side.len() * 2 > members);
        Self {
            index,
            sides,
            has_majority,
        }
    }

    /// The members whose result differs from that of a majority, in ascending order; empty without a majority.
    pub fn minority(&self) -> Vec<u32> {
        let sides = self.sides.iter().skip(1).filter(|_| self.has_majority);
        let mut minority: Vec<u32> = sides.flatten().copied().collect();
        minority.sort_unstable();
        minority
    }
}

impl fmt::Display for ResultDifference {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |nodes: &[u32]| {
            let nodes: Vec<String> = nodes.iter().map(u32::to_string).collect();
            nodes.join(", ")
        };
        let sides: Vec<String> = self.sides.iter().map(|side| list(side)).collect();
        write!(
            out,
            "the state machines of nodes {} gave different results for the operation at index {}",
            sides.join(" and those of nodes "),
            self.index
        )?;
        if self.has_majority {
            write!(out, ", in the minority: {}", list(&self.minority()))?;
        }
        Ok(())
    }
}

/// The results of a member, each an index and a hash, up to the first index that does not ascend.
fn ascending(response: &GetResultHashesResponse) -> impl Iterator<Item = (u64, u64)> {
    let results = response
        .results
        .iter()
        .flat_map(|run| (run.first_index..=u64::MAX).zip(run.hashes.iter().copied()));
    let mut last = 0;
    results.take_while(move |(index, _)| *index > std::mem::replace(&mut last, *index))
}

/// Whether results separate two members that no earlier operation separated. These are added to `apart`.
fn separate(results: &[(u32, u64)], apart: &mut BTreeSet<(u32, u32)>) -> bool {
    let mut is_new = false;
    for (at, (node, hash)) in results.iter().enumerate() {
        for (other, _) in results.iter().skip(at).filter(|(_, other)| other != hash) {
            is_new |= apart.insert((*node, *other));
        }
    }
    is_new
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::ResultHashes;

    use super::*;

    const CLUSTER: u64 = 7;

    /// The results of a node, a letter for each operation. A space stands for an unknown result.
    fn response(node: u32, letters: &str) -> GetResultHashesResponse {
        let results = (1..).zip(letters.bytes()).filter(|(_, letter)| *letter != b' ');
        let results = results.map(|(first_index, letter)| ResultHashes {
            first_index,
            hashes: vec![letter.into()],
        });
        GetResultHashesResponse {
            cluster_id: CLUSTER,
            node,
            results: results.collect(),
            ..GetResultHashesResponse::default()
        }
    }

    /// Compares nodes 1, 2, ... of which all responded.
    fn compare(letters: &[&str]) -> ResultComparison {
        let responses = (1..).zip(letters).map(|(node, letters)| response(node, letters));
        let responses: Vec<_> = responses.collect();
        ResultComparison::new(CLUSTER, responses.len(), &responses)
    }

    /// A difference as an index, the sides, and whether there is a majority.
    type ExpectedDifference<'a> = (u64, &'a [&'a [u32]], bool);
    /// The results of all nodes, the expected differences, and the minority.
    type ComparisonTestCase<'a> = (&'a [&'a str], &'a [ExpectedDifference<'a>], Option<&'a [u32]>);

    #[test]
    fn each_operation_that_separates_members_is_reported() {
        let cases: [ComparisonTestCase<'_>; 14] = [
            (&[], &[], Some(&[])),
            (&["aaa"], &[], Some(&[])),
            (&["aaa", "aaa", "aaa"], &[], Some(&[])),
            // Members that lag, or have forgotten or never known their results.
            (&["aaaaa", "aa", "  aa", "", " a a"], &[], Some(&[])),
            (&["a a", " b "], &[], Some(&[])),
            (
                &["aaaa", "aabb", "aaaa"],
                &[(3, &[&[1, 3], &[2]], true)],
                Some(&[2]),
            ),
            // The later results are equal again.
            (
                &["aaaa", "aaaa", "abaa"],
                &[(2, &[&[1, 2], &[3]], true)],
                Some(&[3]),
            ),
            (&["aa", "ab"], &[(2, &[&[1], &[2]], false)], None),
            (&["aa", "ab", "ac"], &[(2, &[&[1], &[2], &[3]], false)], None),
            // Two of five are no majority, whatever the others would say.
            (
                &["aa", "aa", "ab", "a", "a"],
                &[(2, &[&[1, 2], &[3]], false)],
                None,
            ),
            // Node 1 knows the later results only, which show that node 3 is in the minority.
            (
                &["   a", "aaaa", "abab"],
                &[(2, &[&[2], &[3]], false), (4, &[&[1, 2], &[3]], true)],
                Some(&[3]),
            ),
            // A rolling upgrade: each state machine gives other results from another operation on.
            (
                &["abbb", "aabb", "aaab", "aaaa", "aaaa"],
                &[
                    (2, &[&[2, 3, 4, 5], &[1]], true),
                    (3, &[&[3, 4, 5], &[2]], true),
                    (4, &[&[4, 5], &[3]], false),
                ],
                None,
            ),
            (
                &["aaa", "aaa", "aaa", "aba", "aac"],
                &[(2, &[&[1, 2, 3, 5], &[4]], true), (3, &[&[1, 2, 3], &[5]], true)],
                Some(&[4, 5]),
            ),
            (&["ab", "ba"], &[(1, &[&[1], &[2]], false)], None),
        ];
        for (letters, expected, minority) in cases {
            let comparison = compare(letters);
            let found: Vec<_> = comparison.differences.iter().collect();
            assert_eq!(found.len(), expected.len(), "{letters:?}: {comparison:?}");
            for (found, (index, sides, has_majority)) in found.into_iter().zip(expected) {
                let expected = ResultDifference {
                    index: *index,
                    sides: sides.iter().map(|side| side.to_vec()).collect(),
                    has_majority: *has_majority,
                };
                assert_eq!(*found, expected, "{letters:?}");
            }
            assert_eq!(comparison.minority().as_deref(), minority, "{letters:?}");
            assert_eq!(comparison.diverged(), comparison.differences.first());
        }
    }

    #[test]
    fn only_operations_that_several_members_know_are_counted() {
        let comparison = compare(&["aaaaa", " aa", "", " a a a"]);
        let expected = ResultComparison {
            compared: 3,
            compared_up_to: 4,
            nodes: vec![1, 2, 4],
            ..ResultComparison::default()
        };
        assert_eq!(comparison, expected);
    }

    #[test]
    fn differences_that_are_declared_are_no_faults() {
        let mut responses = [response(1, "a"), response(2, "a"), response(3, "b")];
        responses[0].results_may_differ = true;
        let comparison = ResultComparison::new(CLUSTER, 3, &responses);
        assert!(comparison.may_differ && comparison.diverged().is_none());
        assert_eq!(comparison.differences.len(), 1);
    }

    #[test]
    fn invalid_and_foreign_responses_are_unknown() {
        let run = |first_index, hashes: &[u64]| ResultHashes {
            first_index,
            hashes: hashes.to_vec(),
        };
        let with = |runs: Vec<ResultHashes>| GetResultHashesResponse {
            results: runs,
            ..response(2, "")
        };
        let foreign = GetResultHashesResponse {
            cluster_id: 8,
            ..response(2, "b")
        };
        let letter = u64::from(b'a');
        for (other, compared) in [
            (foreign, 0),
            (response(1, "b"), 0),
            (with(vec![run(0, &[1, 1])]), 0),
            (with(vec![run(2, &[letter]), run(1, &[9])]), 1),
            (with(vec![run(1, &[letter, letter]), run(2, &[9, 9])]), 2),
            (with(vec![run(1, &[letter]), run(u64::MAX, &[9, 9, 9])]), 1),
        ] {
            let comparison = ResultComparison::new(CLUSTER, 2, &[response(1, "aaaa"), other]);
            assert_eq!((comparison.compared, comparison.differences.len()), (compared, 0));
        }
    }

    #[test]
    fn the_description_names_the_operation_and_the_minority() {
        for (letters, expected) in [
            (
                &["aa", "ab", "aa"],
                "the state machines of nodes 1, 3 and those of nodes 2 gave different results for the operation at index 2, in the \
                 minority: 2",
            ),
            (
                &["a", "b", "c"],
                "the state machines of nodes 1 and those of nodes 2 and those of nodes 3 gave different results for the operation at \
                 index 1",
            ),
        ] {
            assert_eq!(compare(letters).differences[0].to_string(), expected);
        }
    }
}
