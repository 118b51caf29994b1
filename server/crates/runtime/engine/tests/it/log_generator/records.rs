//! Generates the commands for accounts, sessions, views, settings and members, and the purges.

use kalam_model::{
    ApiKey, AuditRecord, Authentication, Command, MemberCommand, MemberId, MetaCommand, QueryList,
    Quota, RefreshFamily, Role, SavedQuery, Scope, SeqId, TableKind, TableNumber, UserRecord,
    ViewDef,
};

use super::LogGenerator;
use crate::support::{at, table_def, user};

impl LogGenerator {
    pub(super) fn user(&mut self) -> Command {
        let mut user = UserRecord {
            id: self.account(),
            role: self.pick(&[Role::User, Role::Service]),
            email: None,
            authentication: Authentication::Internal,
            storage_id: None,
            version: 1,
            revision: 1 + u32::try_from(self.random.below(3)).unwrap(),
            created_at: at(0),
            updated_at: self.time(),
            deleted_at: (self.random.below(3) == 0).then(|| at(0)),
            purged_at: None,
            last_seen: None,
            impersonation: None,
            is_isolated: false,
            quota: self.pick(&[None, Some(Quota::Bytes(1_000)), Some(Quota::Unlimited)]),
            is_email_verified: false,
            is_self_registered: false,
            default_table_type: None,
            uses_own_rows: false,
            uses_all_rows: false,
        };
        if self.one_in(2) {
            user.is_self_registered = true;
            if user.quota.is_none() {
                user.email = Some(format!("{}@example.test", user.role));
                user.is_email_verified = true;
            } else {
                user.authentication = Authentication::Guest;
            }
        }
        Command::Meta(match self.random.below(3) {
            0 => MetaCommand::CreateUser { user },
            1 => MetaCommand::PutLastSeen {
                users: vec![(user.id, self.time())],
            },
            _ => MetaCommand::PutUser { user },
        })
    }

    pub(super) fn session(&mut self) -> Command {
        let id = format!("f{}", self.random.below(4));
        let from = u32::try_from(self.random.below(3)).unwrap();
        Command::Meta(match self.random.below(3) {
            0 => MetaCommand::PutRefreshFamily {
                family: RefreshFamily {
                    id,
                    user: user("u1"),
                    user_version: 1,
                    generation: 0,
                    expires_at: self.time(),
                    revoked: false,
                    retry_key: None,
                },
            },
            1 => MetaCommand::RotateRefresh {
                id,
                from,
                expires_at: self.time(),
                retry_key: None,
                accepts_newer: true,
            },
            _ => MetaCommand::RevokeRefresh { id },
        })
    }

    pub(super) fn purge(&mut self) -> Command {
        let below = SeqId::at_time(self.time().unix_ms().saturating_sub(20_000));
        let table = self
            .table(|_| true)
            .map_or(TableNumber(99), |table| table.number);
        match self.random.below(9) {
            0 => Command::PurgeTombstones {
                table,
                below,
                scopes: vec![Scope::Shared, Scope::User(user("alice"))],
            },
            1 => Command::ExpireStream { table, below },
            2 if self.one_in(2) => Command::ExpireAnswers {
                before: self.time(),
            },
            2 => Command::PurgeRequests {
                before: kalam_model::Timestamp::from_unix_ms(below.unix_ms()),
            },
            3 => Command::PurgeUser { user: user("bob") },
            4 => Command::Meta(MetaCommand::PurgeRefreshFamilies {
                ids: vec!["f1".to_owned(), "f2".to_owned()],
                ended_before: self.time(),
            }),
            5 => Command::Meta(MetaCommand::PurgeUser {
                id: user("u1"),
                revision: 2,
                at: self.time(),
            }),
            6 => Command::Meta(MetaCommand::PurgeAudit { before: at(1_000) }),
            7 => Command::Meta(MetaCommand::DropAndPurgeUser {
                id: user("u1"),
                at: self.time(),
            }),
            _ => Command::FinishPurges {
                users: vec![user("u1")],
                blocked: vec![user("u2")],
            },
        }
    }

    pub(super) fn audit_record(&mut self) -> AuditRecord {
        AuditRecord {
            at: self.time(),
            actor: user("root"),
            as_user: None,
            action: "A".to_owned(),
            target: "t".to_owned(),
            result: "ok".to_owned(),
            details: None,
            request_id: None,
            address: None,
        }
    }

    pub(super) fn other(&mut self) -> Command {
        let id = table_def(&format!("v{}", self.random.below(3)), TableKind::User).id;
        Command::Meta(match self.random.below(4) {
            0 => MetaCommand::PutView {
                view: ViewDef {
                    written: None,
                    bindings: Vec::new(),
                    id,
                    columns: Vec::new(),
                    query: "SELECT 1".to_owned(),
                    owner: user("root"),
                    created_at: at(0),
                },
                replace: self.random.below(2) == 0,
            },
            1 => MetaCommand::DropView { id },
            2 => MetaCommand::PutSetting {
                name: "s".to_owned(),
                value: format!("{}", self.random.below(9)),
            },
            _ => MetaCommand::Audit {
                record: self.audit_record(),
            },
        })
    }

    pub(super) fn key_or_saved_query(&mut self) -> Command {
        let (user, name) = (user("u1"), format!("n{}", self.random.below(3)));
        let list = self.pick(&[QueryList::Saved, QueryList::History]);
        Command::Meta(match self.random.below(4) {
            0 => MetaCommand::CreateApiKey {
                key: ApiKey {
                    id: name.clone(),
                    name,
                    user: user.clone(),
                    user_version: 1,
                    hash: "hash".to_owned(),
                    created_at: at(0),
                    created_by: user,
                    expires_at: None,
                },
            },
            1 => MetaCommand::DropApiKey { id: name },
            2 => {
                let query = SavedQuery {
                    name,
                    text: format!("SELECT {}", self.random.below(3)),
                    parameters: None,
                    saved_at: at(0),
                };
                MetaCommand::SaveQuery { user, list, query }
            }
            _ => MetaCommand::ForgetQueries {
                user,
                list,
                name: self.one_in(2).then_some(name),
            },
        })
    }

    pub(super) fn member(&mut self) -> Command {
        let id = MemberId(1 + self.random.below(4) as u32);
        let (address, api_address) = (format!("host:{}", self.random.below(3)), String::new());
        Command::Meta(MetaCommand::Member(match self.random.below(8) {
            7 => MemberCommand::Mark { token: 1 },
            0 => MemberCommand::Expect {
                id,
                address,
                api_address,
            },
            1 | 2 => MemberCommand::Join {
                address,
                api_address,
                protocol: 1,
                token: self.random.below(9),
                replaces: Some(id),
            },
            3 => MemberCommand::Update {
                id,
                api_address,
                protocol: 1,
            },
            4 => MemberCommand::Leave { id },
            5 => MemberCommand::RaiseProtocol,
            6 if self.random.below(2) == 0 => MemberCommand::Configure {
                id,
                settings: kalam_model::member::MemberSettings {
                    zone: address,
                    replicas: 5,
                },
            },
            _ => MemberCommand::FinishForming,
        }))
    }
}
