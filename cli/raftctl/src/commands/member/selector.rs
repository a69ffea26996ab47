//! Selects a member on the command line, by node number or member ID.

use std::{fmt, str::FromStr};

use anyhow::bail;
use raftlog_proto::v1::Member;

use crate::terminal::failure::CliError;

/// The argument that selects a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberSelector {
    Node(u32),
    Id(u64),
}

impl FromStr for MemberSelector {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let number = if text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            u64::from_str_radix(text, 16).map(Self::Id)
        } else {
            text.parse().map(Self::Node)
        };
        match number {
            Ok(Self::Node(0) | Self::Id(0)) | Err(_) => {
                bail!("must be a node number such as 3, or a member ID of 16 hex digits")
            }
            Ok(selector) => Ok(selector),
        }
    }
}

impl fmt::Display for MemberSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(node) => write!(f, "node {node}"),
            Self::Id(id) => write!(f, "member {id:016x}"),
        }
    }
}

impl MemberSelector {
    /// Finds the selected member. While a node that lost its disk is replaced, two members have its node number: `fits` then
    /// selects the right member.
    pub(crate) fn find<'a>(
        &self,
        members: &'a [Member],
        fits: impl Fn(&Member) -> bool,
    ) -> Result<&'a Member, CliError> {
        let selected: Vec<&Member> = members
            .iter()
            .filter(|member| match self {
                Self::Node(node) => member.node == *node,
                Self::Id(id) => member.member_id == *id,
            })
            .collect();
        let fitting: Vec<&Member> = selected.iter().copied().filter(|member| fits(member)).collect();
        match (selected.as_slice(), fitting.as_slice()) {
            ([only], _) | (_, [only]) => Ok(only),
            ([], _) => Err(CliError::failed(format!(
                "{self} is not a member of the cluster: see `raftctl member list`"
            ))),
            _ => {
                let ids: Vec<String> = selected
                    .iter()
                    .map(|member| format!("{:016x}", member.member_id))
                    .collect();
                Err(CliError::failed(format!(
                    "{self} stands for {} members: give one of the member IDs {}",
                    ids.len(),
                    ids.join(", ")
                )))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selector_is_a_node_number_or_a_member_id() {
        for (text, expected) in [
            ("3", Some(MemberSelector::Node(3))),
            ("00000000000000ab", Some(MemberSelector::Id(0xab))),
            (
                "1234567812345678",
                Some(MemberSelector::Id(0x1234_5678_1234_5678)),
            ),
            ("0", None),
            ("0000000000000000", None),
            ("-1", None),
            ("node3", None),
            ("", None),
        ] {
            assert_eq!(text.parse::<MemberSelector>().ok(), expected, "{text}");
        }
    }

    #[test]
    fn selector_finds_exactly_one_member() {
        let member = |member_id, node, voter| Member {
            member_id,
            node,
            voter,
            ..Member::default()
        };
        let members = [member(1, 1, true), member(3, 3, true), member(9, 3, false)];
        let find = |selector: MemberSelector, voter: Option<bool>| {
            let fits = |member: &Member| voter.is_none_or(|voter| member.voter == voter);
            selector.find(&members, fits).map(|member| member.member_id)
        };
        assert_eq!(
            find(MemberSelector::Node(1), Some(false)),
            Ok(1),
            "the leader rejects the change"
        );
        assert_eq!(find(MemberSelector::Node(3), Some(false)), Ok(9));
        assert_eq!(find(MemberSelector::Node(3), Some(true)), Ok(3));
        assert_eq!(find(MemberSelector::Id(9), None), Ok(9));
        for (selector, expected) in [
            (MemberSelector::Node(2), "node 2 is not a member"),
            (MemberSelector::Id(7), "member 0000000000000007 is not a member"),
            (MemberSelector::Node(3), "0000000000000003, 0000000000000009"),
        ] {
            let Err(CliError::Exit { message, .. }) = find(selector, None) else {
                panic!("{selector} was found")
            };
            assert!(message.contains(expected), "{message}");
        }
    }
}
