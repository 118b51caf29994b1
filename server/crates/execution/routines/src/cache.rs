//! Caches compiled routines and triggers for each version of the catalog. An entry holds no user, scope or result (I8).

use std::sync::{Arc, OnceLock};

use kalam_engine::Catalog;
use kalam_model::ColumnDef;
use kalam_model::{
    Namespace, RoutineDef, TableDef, TableId, TableNumber, TriggerDef, TriggerEvent,
};
use kalam_query_runtime::Error;
use kalam_sql::parse::call::Call;
use quick_cache::sync::Cache;

use crate::access::Access;
use crate::compile;
use crate::program::{Program, Uses};
use crate::values::{Column, Columns};

/// The number of routines, and of kinds of writes, that stay compiled.
const ENTRIES_MAX: usize = 1_024;

/// A compiled function or procedure.
pub struct Routine {
    pub def: Arc<RoutineDef>,
    pub program: Program,
    access: OnceLock<Access>,
}

/// A client's compiled CALL, SELECT or DO.
pub struct CompiledCall {
    pub program: Program,
    pub access: Access,
    pub catalog_version: u64,
}

/// The triggers of one table for one kind of write.
pub struct TableTriggers {
    pub table: Arc<TableDef>,
    pub event: TriggerEvent,
    pub columns: Columns,
    /// The triggers in firing order.
    pub triggers: Vec<Trigger>,
    /// Everything that the write can reach, including its own table.
    pub access: Access,
}

/// A compiled trigger.
pub struct Trigger {
    pub def: TriggerDef,
    pub condition: Option<Program>,
    pub function: Arc<Routine>,
    pub uses_tables: bool,
    pub reads_own_table: bool,
}

/// The compiled routines and triggers of a server.
pub struct RoutineCache {
    routines: Cache<(u64, TableId), Arc<Routine>>,
    triggers: Cache<(u64, TableNumber, u32, TriggerEvent), Arc<TableTriggers>>,
    defaults: Cache<(u64, Namespace, String), Arc<CompiledCall>>,
}

impl Default for RoutineCache {
    fn default() -> Self {
        Self {
            routines: Cache::new(ENTRIES_MAX),
            triggers: Cache::new(ENTRIES_MAX),
            defaults: Cache::new(ENTRIES_MAX),
        }
    }
}

impl RoutineCache {
    pub fn routine(&self, catalog: &Catalog, id: &TableId) -> Result<Arc<Routine>, Error> {
        let missing = || Error::FunctionNotFound {
            name: id.to_string(),
            suggestion: None,
        };
        self.routines
            .get_or_insert_with(&(catalog.version(), id.clone()), || {
                let def = catalog.routine(id).ok_or_else(missing)?;
                let program = compile::routine(catalog, def)?;
                Ok(Arc::new(Routine {
                    def: Arc::clone(def),
                    program,
                    access: OnceLock::new(),
                }))
            })
    }

    pub fn triggers(
        &self,
        catalog: &Catalog,
        table: &Arc<TableDef>,
        event: TriggerEvent,
    ) -> Result<Arc<TableTriggers>, Error> {
        let compile = |def: &TriggerDef| {
            let function = self.routine(catalog, &def.function)?;
            let access = self.access_of(catalog, &function);
            let (uses_tables, reads_own_table) = (
                access.tables().next().is_some(),
                access.reads.contains(&table.id),
            );
            let condition = compile::trigger_condition(catalog, table, def)?;
            Ok(Trigger {
                def: def.clone(),
                condition,
                function,
                uses_tables,
                reads_own_table,
            })
        };
        self.triggers.get_or_insert_with(
            &(catalog.version(), table.number, table.schema_version, event),
            || {
                let defs = table
                    .triggers
                    .iter()
                    .filter(|trigger| trigger.fires_on(event));
                let writes = [(table.id.clone(), event)].into();
                Ok(Arc::new(TableTriggers {
                    table: Arc::clone(table),
                    event,
                    columns: Column::of_table(table),
                    triggers: defs.map(compile).collect::<Result<_, Error>>()?,
                    access: self.access(
                        catalog,
                        Uses {
                            writes,
                            ..Uses::default()
                        },
                    ),
                }))
            },
        )
    }

    /// Returns a default that calls routines, as a program with one statement.
    pub fn column_default(
        &self,
        catalog: &Catalog,
        table: &TableDef,
        column: &ColumnDef,
    ) -> Result<Arc<CompiledCall>, Error> {
        let key = (
            catalog.version(),
            table.id.namespace.clone(),
            column.default.clone().unwrap_or_default(),
        );
        self.defaults.get_or_insert_with(&key, || {
            Ok(self.with_access(catalog, compile::column_default(catalog, &key.1, &key.2)?))
        })
    }

    /// Compiles a client's statement, which the statement cache keeps.
    pub fn compile_call(
        &self,
        catalog: &Catalog,
        namespace: &Namespace,
        call: &Call,
    ) -> Result<Arc<CompiledCall>, Error> {
        Ok(self.with_access(catalog, compile::statement(catalog, namespace, call)?))
    }

    fn with_access(&self, catalog: &Catalog, program: Program) -> Arc<CompiledCall> {
        let access = self.access(catalog, program.uses.clone());
        Arc::new(CompiledCall {
            program,
            access,
            catalog_version: catalog.version(),
        })
    }

    pub fn access_of<'r>(&self, catalog: &Catalog, routine: &'r Routine) -> &'r Access {
        routine
            .access
            .get_or_init(|| self.access(catalog, routine.program.uses.clone()))
    }

    pub fn access(&self, catalog: &Catalog, uses: Uses) -> Access {
        Access::of(uses, catalog, None, &|id| self.lookup(catalog, id))
    }

    /// Implements [`RoutineLookup`](crate::access::RoutineLookup) for the stored routines.
    pub fn lookup(&self, catalog: &Catalog, id: &TableId) -> Option<(Arc<RoutineDef>, Uses)> {
        let routine = self.routine(catalog, id).ok()?;
        Some((Arc::clone(&routine.def), routine.program.uses.clone()))
    }
}
