//! Applies the commands that change the records of a cluster and its members.

use kalam_model::member::MemberSettings;
use kalam_model::{
    ApplyResult, ClusterDef, Member, MemberCommand, MemberId, MemberState, Rejection,
};
use kalam_store::cluster_records::{CLUSTER, MEMBERS};
use kalam_store::system_records::EmptyKey;
use kalam_store::{Batch, raft_groups};

use super::ApplyError;
use super::ddl::missing;

/// Up to this protocol, members of different releases shared a cluster, so one member's `Update` did not raise its protocol.
const LAST_MIXED_PROTOCOL: u32 = 21;

pub(super) fn apply(batch: &mut Batch, command: MemberCommand) -> Result<ApplyResult, ApplyError> {
    let cluster = CLUSTER
        .get(batch, &EmptyKey)?
        .ok_or_else(|| missing(&"cluster"))?;
    let members = MEMBERS.all(batch)?;
    let changed = match command {
        MemberCommand::Join { protocol, .. } | MemberCommand::Update { protocol, .. }
            if protocol < cluster.protocol =>
        {
            return Err(Rejection::Stale.into());
        }
        MemberCommand::Expect {
            id,
            address,
            api_address,
        } => {
            let state = MemberState::Expected;
            expect(
                &members,
                Member {
                    id,
                    address,
                    api_address,
                    protocol: cluster.protocol,
                    state,
                    settings: MemberSettings::default(),
                },
            )?
        }
        MemberCommand::Join {
            address,
            api_address,
            protocol,
            token,
            replaces,
        } => {
            let (id, state) = (next_id(&members)?, MemberState::Joined { token });
            join(
                &members,
                Member {
                    id,
                    address,
                    api_address,
                    protocol,
                    state,
                    settings: MemberSettings::default(),
                },
                replaces,
            )?
        }
        MemberCommand::Update {
            id,
            api_address,
            protocol,
        } => {
            if protocol > cluster.protocol.max(LAST_MIXED_PROTOCOL) {
                CLUSTER.put(
                    batch,
                    &EmptyKey,
                    &ClusterDef {
                        protocol,
                        ..cluster
                    },
                );
            }
            vec![Member {
                api_address,
                protocol,
                ..find(&members, id)?
            }]
        }
        MemberCommand::Configure { id, settings } => vec![Member {
            settings,
            ..find(&members, id)?
        }],
        MemberCommand::Leave { id } => {
            let member = find(&members, id)?;
            if !members
                .iter()
                .any(|other| other.id != id && other.is_joined())
            {
                return Err(Rejection::Stale.into());
            }
            vec![Member {
                state: MemberState::Left,
                ..member
            }]
        }
        MemberCommand::Mark { .. } | MemberCommand::Split { .. } => Vec::new(),
        MemberCommand::Place {
            group,
            revision,
            change,
        } => {
            let current = raft_groups::placements(batch)?
                .into_iter()
                .find(|placement| placement.group == group);
            let changed = current
                .and_then(|current| current.changed_by(revision, change))
                .ok_or(Rejection::Stale)?;
            raft_groups::put_placement(batch, &changed);
            Vec::new()
        }
        MemberCommand::RaiseProtocol => {
            let joined = members.iter().filter(|member| member.is_joined());
            let protocol = joined
                .map(|member| member.protocol)
                .min()
                .unwrap_or_default()
                .max(cluster.protocol);
            CLUSTER.put(
                batch,
                &EmptyKey,
                &ClusterDef {
                    protocol,
                    ..cluster
                },
            );
            Vec::new()
        }
        MemberCommand::FinishForming => {
            CLUSTER.put(
                batch,
                &EmptyKey,
                &ClusterDef {
                    awaited_voters: None,
                    ..cluster
                },
            );
            Vec::new()
        }
    };
    for member in changed {
        MEMBERS.put(batch, &member.id, &member);
    }
    Ok(ApplyResult::Done)
}

/// Returns the records that reserving an id changes.
fn expect(members: &[Member], new: Member) -> Result<Vec<Member>, Rejection> {
    let same_address = at_address(members, &new.address);
    match same_address.or_else(|| members.iter().find(|member| member.id == new.id)) {
        None => Ok(vec![new]),
        Some(existing) if existing.id == new.id && same_address.is_some() => Ok(Vec::new()),
        Some(existing) => Err(Rejection::Exists {
            name: existing.id.to_string(),
        }),
    }
}

/// Returns the records that a join changes.
fn join(
    members: &[Member],
    new: Member,
    replaces: Option<MemberId>,
) -> Result<Vec<Member>, Rejection> {
    match at_address(members, &new.address) {
        None => Ok(vec![new]),
        Some(existing) if existing.state == new.state => Ok(Vec::new()),
        Some(existing) if existing.state == MemberState::Expected => Ok(vec![Member {
            id: existing.id,
            ..new
        }]),
        Some(existing) if Some(existing.id) == replaces => {
            let left = Member {
                state: MemberState::Left,
                ..existing.clone()
            };
            Ok(vec![left, new])
        }
        Some(existing) => Err(Rejection::Exists {
            name: existing.id.to_string(),
        }),
    }
}

fn at_address<'a>(members: &'a [Member], address: &str) -> Option<&'a Member> {
    members
        .iter()
        .find(|member| member.state != MemberState::Left && member.address == address)
}

fn find(members: &[Member], id: MemberId) -> Result<Member, Rejection> {
    let found = members.iter().find(|member| member.id == id);
    found.cloned().ok_or_else(|| Rejection::Missing {
        name: id.to_string(),
    })
}

/// Returns the lowest id that was never used.
fn next_id(members: &[Member]) -> Result<MemberId, Rejection> {
    let is_free = |id: &MemberId| members.iter().all(|member| member.id != *id);
    (1..=u32::MAX)
        .map(MemberId)
        .find(is_free)
        .ok_or(Rejection::ListFull)
}
