//! The features that an older release would reject or misread, each with the cluster level and the storage format that it needs.

mod of_definitions;

use std::fmt;

macro_rules! features {
    ($($section:ident { $($name:ident $level:literal $format:literal $description:literal)+ })+) => {
        /// A feature that needs a minimum cluster level or storage format (I11).
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum VersionedFeature {
            $($(#[doc = $description] $name,)+)+
        }

        const DEFINITIONS: &[Definition] = &[$($(Definition {
            feature: VersionedFeature::$name,
            level: $level,
            format: $format,
            description: $description,
            section: Section::$section,
        },)+)+];
    };
}

// The columns are the name, the cluster level, the storage format and the description. A released row never changes its
// numbers, because `apply` stores the format. Format 1 means that older servers can still open the data.
features! {
    Documented {
        Replication 1 6 "replication"
        Truncate 2 7 "`TRUNCATE`"
        Quotas 2 7 "`SET QUOTA`"
        Constraints 3 8 "constraints"
        SerialColumns 3 8 "`SERIAL`"
        Renames 3 8 "`RENAME TO`"
        ReadValidation 3 1 "writes under `SERIALIZABLE` or after `FOR UPDATE`"
        ExtendedFunctions 3 8 "more functions in stored expressions"
        AllUsersJobs 4 9 "`EXECUTE FOR ALL USERS`"
        ColumnPrivileges 4 9 "column privileges"
        GeneralPolicies 4 9 "more forms of policies, such as restrictive ones"
        SearchIndexes 5 10 "full-text and vector indexes"
        TextSearchExpressions 5 10 "text search in stored expressions"
        FileColumns 6 11 "`FILE` columns"
        Split 7 12 "`CLUSTER SPLIT`"
        Connectors 8 13 "sinks and sources"
        KafkaEncodings 9 1 "the Kafka options `ENCODING` and `COMPRESSION`"
        RevisedAnalyzer 9 14 "the corrected text analysis"
        RevisedExpressions 9 14 "more forms of stored expressions"
        IncludedColumns 10 15 "`INCLUDE` in indexes"
        Packs 10 15 "faster bulk inserts into STREAM tables"
        WriteBatches 11 1 "batches of writes, which offline mode needs"
        GroupRecovery 12 1 "`CLUSTER RECOVER GROUP`"
        Links 12 1 "shared connections between nodes, and routing around a broken link"
        Routines 13 16 "functions, procedures and triggers"
        NestedPolicies 13 16 "nested policies"
        Schedules 13 16 "schedules"
        Retention 13 16 "retention"
        OwnerColumns 13 16 "owner columns"
        SelfServiceAccounts 13 16 "self-service accounts and verified addresses"
        Purges 13 1 "`DROP USER … PURGE`"
        DeclaredTypes 14 17 "arrays and enums"
        HiddenKeys 14 17 "tables without a primary key"
        DeclaredIndexes 14 17 "PostgreSQL index forms"
        Sequences 14 17 "sequences"
        Extensions 14 17 "extensions"
        UnicodeNames 14 17 "names that are not ASCII words"
        DefaultTableType 14 17 "the default table type of an account"
        CharColumns 15 18 "`CHAR(n)` without trailing spaces"
        AutoPolicies 15 18 "policies with `security_invoker = auto`"
        OwnedRowSizes 15 1 "exact quotas for owned cold rows"
        RelayPause 15 1 "backups that keep each topic message with its write"
        TopicWorkers 16 19 "ordering keys, attempt limits and failed messages of topics"
        ExtendedRoutines 17 20 "routines with `OUT` arguments, `FOREACH`, arrays, intervals or vectors without a size"
        CallsPerRow 17 20 "routines and views that call a function for each row"
        QueryExpressions 17 20 "more expressions in defaults and CHECK constraints"
        IndexChanges 18 21 "`ALTER INDEX`, `USING INDEX` and renaming a UNIQUE constraint"
        GeneralForeignKeys 18 21 "`DEFERRABLE` and foreign keys to unique columns"
        GeneratedColumns 18 21 "generated columns and routines as defaults"
        Citext 18 21 "`citext`"
        Tsvector 18 21 "`tsvector` columns and indexes"
        PostgresFunctions 18 21 "PostgreSQL's text search functions, `unaccent` and `clock_timestamp` in stored expressions"
        DynamicSql 18 1 "`EXECUTE` in routines"
        PasswordHashes 18 21 "`PASSWORD HASH`"
        OwnerCheck 18 21 "`OWNER_CHECK`"
        UuidUsers 18 21 "UUID columns as owner columns or as the user columns of policies"
        EmailPolicies 18 21 "`auth.email()` in policies"
        MemberSettings 19 1 "`cluster.zone` and `cluster.replicas`"
        TableRewrites 20 22 "table rewrites"
        PgcryptoFunctions 20 22 "`digest` and `gen_random_bytes` in stored expressions"
        CorrectedExpressions 20 22 "corrected results in new defaults, CHECK constraints, generated columns and `to_tsvector` indexes"
        SettingsInViews 20 22 "`current_setting` in views"
        CorrectedConditions 21 23 "edition 5 in policies, topic sources and the predicates of unique indexes"
    }
    Internal {
        ColdTier 1 2 "segments and storages"
        Indexes 1 3 "indexes"
        Policies 1 4 "policies"
        Topics 1 4 "topics"
        ExternalCredentials 1 4 "API keys and OIDC accounts"
        BoundViews 1 5 "views that are bound to the columns of their tables"
        ImpersonationDenial 1 5 "accounts that deny impersonation"
        PrivateMessages 1 5 "topic messages from per-user tables"
        ManifestIncrements 2 1 "the increments of manifests, which an older leader would never remove from a bucket"
        Drafts 3 1 "drafts of large writes"
        ForwardedTransactions 3 1 "forwarding a journal or an isolation level to the leader"
        KafkaLogIdentity 9 14 "the topic id and the leader epoch in the position of a source"
        IndexRebuilds 9 14 "rebuilding an index"
        ExpiringResponses 9 14 "stored responses with STREAM rows"
        AuditedCommands 9 1 "committing an audit record with its command"
        ClockComparison 9 1 "comparing the clocks of the nodes"
        ForwardedInputRows 10 1 "forwarding a transaction that has input rows"
        RemoteUsage 12 1 "measuring a user's rows for another node"
        UpdateActions 14 17 "`ON UPDATE` in foreign keys"
        PartialErasure 15 1 "erasing files while a purge is blocked"
        NewerRefreshTokens 15 1 "refresh tokens that are newer than their family"
        RebuildingParentIndexes 15 1 "foreign keys whose index is being rebuilt"
        StagingTables 18 21 "staging tables, without the write barrier and the history of a rewrite"
        ExpiredReaders 19 1 "asking the leader for the nodes whose read index has expired"
        ParameterBatches 20 1 "routing a batch of parameter rows to the leader of its group"
        Appends 20 22 "markers and tails for growing texts"
        NormalizedOrderingKeys 20 22 "ordering keys that are equal across column types"
        EncodedInserts 21 1 "bulk inserts whose rows are already encoded"
        SafeDefaults 21 24 "records that close a leak or prevent a loss, which an older server would ignore"
    }
}

/// The row of a feature.
struct Definition {
    feature: VersionedFeature,
    level: u32,
    format: u32,
    description: &'static str,
    section: Section,
}

/// Whether the manual's table of cluster levels lists a feature.
#[derive(PartialEq, Eq)]
enum Section {
    Documented,
    Internal,
}

impl VersionedFeature {
    /// Returns the first cluster level at which every member supports the feature.
    #[must_use]
    pub const fn level(self) -> u32 {
        DEFINITIONS[self as usize].level
    }

    /// Returns the storage format of a database that has used the feature.
    #[must_use]
    pub const fn format(self) -> u32 {
        DEFINITIONS[self as usize].format
    }

    #[must_use]
    pub fn is_documented(self) -> bool {
        DEFINITIONS[self as usize].section == Section::Documented
    }

    /// Returns the features that a cluster at this level can use.
    pub fn up_to_level(level: u32) -> impl Iterator<Item = Self> {
        Self::used(
            DEFINITIONS
                .iter()
                .map(move |own| (own.level <= level, own.feature)),
        )
    }

    /// Returns the features whose condition is true.
    pub fn used(conditions: impl IntoIterator<Item = (bool, Self)>) -> impl Iterator<Item = Self> {
        (conditions.into_iter()).filter_map(|(is_used, feature)| is_used.then_some(feature))
    }
}

impl fmt::Display for VersionedFeature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(DEFINITIONS[*self as usize].description)
    }
}
