//! Turns a single node's database into the first member of a cluster.

use kalam_model::member::{MemberSettings, PROTOCOL, voter_count};
use kalam_model::{ClusterDef, ClusterId, Member, MemberId, MemberState, RaftGroup};
use kalam_store::cluster_records::{CLUSTER, Identity, MEMBERS};
use kalam_store::cold_tier::file_records;
use kalam_store::system_records::{EmptyKey, STORAGES};

use super::Endpoint;
use crate::environment::Environment;
use crate::error::Error;
use crate::records::{AppliedState, MembershipRecord, Position};
use crate::types::node_id;

impl<E: Environment> Endpoint<E> {
    /// Records that this node forms the cluster. After a crash, the new database is then not mistaken for a single
    /// node's.
    pub(super) async fn begin_founding(&self) -> Result<(), Error> {
        let mut batch = self.store.batch();
        CLUSTER.put(&mut batch, &EmptyKey, &self.new_cluster()?);
        Ok(self.environment.commit_synced(batch).await?)
    }

    fn new_cluster(&self) -> Result<ClusterDef, Error> {
        let voters = voter_count(self.other_addresses().count() + 1);
        Ok(ClusterDef {
            id: ClusterId(self.environment.random()?),
            protocol: PROTOCOL,
            awaited_voters: Some(voters as u32),
        })
    }

    /// Makes this node the only voter of a new cluster, and reserves ids for the other listed nodes. No engine may be
    /// open on the database.
    pub async fn found(&self) -> Result<(), Error> {
        let storages = STORAGES.all(&self.store.snapshot())?;
        if self.options.initial_layout.is_split()
            && let Some(def) = storages
                .into_iter()
                .find(|def| !def.templates.separate_scopes())
        {
            return Err(kalam_state::Error::AmbiguousTemplates { storage: def.id }.into());
        }
        let (mut batch, cluster, address) = (
            self.store.batch(),
            self.new_cluster()?,
            &self.options.address,
        );
        CLUSTER.put(&mut batch, &EmptyKey, &cluster);
        let founder = Member {
            id: MemberId::FOUNDER,
            address: address.clone(),
            api_address: self.options.api_address.clone(),
            protocol: PROTOCOL,
            state: MemberState::Joined { token: self.token },
            settings: self.options.settings.clone(),
        };
        MEMBERS.put(&mut batch, &founder.id, &founder);
        for (id, address) in (founder.id.0 + 1..)
            .map(MemberId)
            .zip(self.other_addresses().cloned())
        {
            let expected = Member {
                id,
                address,
                api_address: String::new(),
                protocol: PROTOCOL,
                state: MemberState::Expected,
                settings: MemberSettings::default(),
            };
            MEMBERS.put(&mut batch, &id, &expected);
        }

        let node = node_id(founder.id);

        let membership = MembershipRecord {
            voters: vec![[node].into()],
            addresses: [(node, address.clone())].into(),
        };
        AppliedState::write_initial(
            &mut batch,
            RaftGroup::MAIN,
            Position::first(node),
            membership,
        );
        let identity = Identity::new(&self.store, cluster.id, founder.id, address.clone())?;
        identity.write(&mut batch)?;
        file_records::enter_cluster(&self.store, &mut batch)?;
        self.environment.commit_synced(batch).await?;
        self.identity.get_or_init(|| identity);
        tracing::info!(cluster = %cluster.id, "formed a cluster");
        Ok(())
    }
}
