//! Answers the questions that a PostgreSQL connection or a code generator asks about statements, roles and the schema.

use std::sync::Arc;

use kalam_engine::Table;
use kalam_engine::cluster::BoxFuture;
use kalam_link_core::http::{ResultColumn, SqlRequest, StatementDescription};
use kalam_link_core::statements::{parameter_number, pieces};
use kalam_link_core::value::FieldFlag;
use kalam_model::{
    Caller, ColumnType, DataType, DeclaredType, Field, Namespace, NamespaceDef, ViewDef,
};
use kalam_query::request::statement_env::{ExecutorState, RequestMeta, StatementEnv};
use kalam_query_runtime::Error;
use kalam_query_runtime::names::visibility;
use kalam_query_runtime::system::type_name;
use kalam_sql::statement::ResultColumns;
use kalam_sql::{ExpandedSql, ParameterType};
use serde_json::Value as Json;

use super::Executor;
use crate::statements::ddl::namespaces;
use crate::statements::describe::{self, ParameterTypes};
use crate::statements::{dispatch, users};

/// The objects that a caller may see. They depend only on the caller's role.
pub struct VisibleSchema {
    pub namespaces: Vec<NamespaceDef>,
    pub tables: Vec<Arc<Table>>,
    pub views: Vec<(Arc<ViewDef>, Vec<Field>)>,
}

/// The highest parameter number of a described statement.
const PARAMETERS_MAX: usize = 65_535;

impl Executor {
    /// Returns the types of the parameters and the result columns of one statement, which has no effect.
    pub fn describe<'a>(
        &'a self,
        caller: &'a Caller,
        request: SqlRequest,
    ) -> BoxFuture<'a, Result<StatementDescription, Error>> {
        Box::pin(async move {
            let numbers = pieces(&request.sql).filter_map(|(_, piece)| parameter_number(piece));
            let count = numbers.max().unwrap_or(0);
            kalam_sql::Error::check_count(count, PARAMETERS_MAX, "parameters")?;
            let types = ParameterTypes(self.parameter_types(caller, request.clone(), count).await?);
            let described = self.checked_columns(caller, request.clone(), types.samples());
            let described = described.await;
            // An untyped parameter counts as TEXT, which may be the only problem.
            if let (Err(_), Some(index)) = (&described, types.0.iter().position(Option::is_none)) {
                let sample = |own: &Option<_>| own.map_or(Json::from(1), ParameterType::sample);
                let numbers = types.0.iter().map(sample).collect();
                if self.checked_columns(caller, request, numbers).await.is_ok() {
                    let hint = "add a cast, as in $1::INT";
                    let source = kalam_sql::Error::invalid_with_hint("its type is not known", hint);
                    let (index, source) = (index + 1, Box::new(source));
                    return Err(kalam_sql::Error::Parameter { index, source }.into());
                }
            }
            Ok(StatementDescription {
                parameters: Vec::from_iter(types.0.into_iter().map(|own| own.map(parameter_name))),
                columns: described?.into_iter().map(result_column).collect(),
            })
        })
    }

    async fn checked_columns(
        &self,
        caller: &Caller,
        mut request: SqlRequest,
        params: Vec<Json>,
    ) -> Result<Vec<Field>, Error> {
        request.params = Some(params);
        let memory = self.admit(caller, &request).await?;
        let meta = RequestMeta {
            memory: memory.as_ref(),
            ..RequestMeta::default()
        };
        let (request, _) = self.normalize(&request)?;
        let (script, env) = self.open(caller, &request, meta)?;
        let [prepared] = &script.statements[..] else {
            return Err(kalam_sql::Error::unsupported("describing several statements").into());
        };
        let statement = prepared.parsed.statement.without_execute_as();
        match statement.properties().columns {
            ResultColumns::Listing => self.result_columns(caller, &request).await,
            _ => describe::checked_columns(&env, statement).await,
        }
    }

    /// Checks the syntax of one query or write, and infers the types of its `count` parameters.
    pub fn parameter_types<'a>(
        &'a self,
        caller: &'a Caller,
        mut request: SqlRequest,
        count: usize,
    ) -> BoxFuture<'a, Result<Vec<Option<ParameterType>>, Error>> {
        // Each parameter of `= ANY($n)` is then expanded to an additional parameter with the type of its elements.
        request.params = Some(vec![Json::from([Json::Null]); count]);
        Box::pin(async move {
            let memory = self.admit(caller, &request).await?;
            let meta = RequestMeta {
                memory: memory.as_ref(),
                ..RequestMeta::default()
            };
            let (request, expanded) = self.normalize_with(&request, ExpandedSql::of_comparisons)?;
            let (script, env) = self.open(caller, &request, meta)?;
            let mut types = ParameterTypes(vec![None; env.params.len()]);
            if let Some(prepared) = script.statements.first().filter(|_| count > 0) {
                let described = describe::parameters(&env, &prepared.parsed.statement, &mut types);
                let failed = (&*request, &script.statements[..]);
                (described.await).map_err(|error| self.report_unnamed(caller, failed, &error))?;
            }
            if let Some(expanded) = expanded {
                for (number, element) in (count + 1..).zip(types.0.split_off(count)) {
                    let element = match element {
                        Some(ParameterType::Scalar(element)) => element,
                        Some(ParameterType::Jsonb) => DataType::Json,
                        _ => DataType::Text,
                    };
                    types.0[expanded.original_number(number) - 1] =
                        Some(ParameterType::Array(element));
                }
            }
            Ok(types.0)
        })
    }

    /// Returns the result columns of one statement, which has no effect.
    pub fn result_columns<'a>(
        &'a self,
        caller: &'a Caller,
        request: &'a SqlRequest,
    ) -> BoxFuture<'a, Result<Vec<Field>, Error>> {
        self.result_columns_in(caller, request, kalam_sql::Zone::UTC)
    }

    /// Works like [`result_columns`](Self::result_columns) in a session's time zone, which makes every instant a DATETIME.
    pub fn result_columns_in<'a>(
        &'a self,
        caller: &'a Caller,
        request: &'a SqlRequest,
        zone: kalam_sql::Zone,
    ) -> BoxFuture<'a, Result<Vec<Field>, Error>> {
        Box::pin(async move {
            let memory = self.admit(caller, request).await?;
            let mut meta = RequestMeta {
                memory: memory.as_ref(),
                ..RequestMeta::default()
            };
            meta.settings.time_zone = zone;
            let (request, _) = self.normalize(request)?;
            let (script, env) = self.open(caller, &request, meta)?;
            let prepared = script.statements.first().ok_or(kalam_sql::Error::Empty)?;
            let statement = prepared.parsed.statement.without_execute_as();
            if statement.properties().columns == ResultColumns::Listing {
                return Ok(dispatch::run_utility_boxed(&env, statement)
                    .await?
                    .schema
                    .to_vec());
            }
            let described = describe::columns(&env, statement).await;
            let failed = (&*request, &script.statements[..]);
            described.map_err(|error| self.report_unnamed(caller, failed, &error))
        })
    }

    /// Checks that the caller may impersonate `user`. A denial is audited, and so is the access to `tables`, if any.
    pub fn impersonate<'a>(
        &'a self,
        caller: &'a Caller,
        user: &'a str,
        tables: &'a [String],
        meta: RequestMeta<'a>,
    ) -> BoxFuture<'a, Result<Caller, Error>> {
        Box::pin(async move {
            let env = StatementEnv::new(&self.state, caller, Namespace::default_namespace(), meta);
            let (impersonated, audit) = users::impersonate_for_tables(&env, user, tables).await?;
            if !tables.is_empty() {
                audit.write(&self.state).await?;
            }
            Ok(impersonated)
        })
    }

    /// Returns the namespace that USE would select.
    pub fn find_namespace(&self, caller: &Caller, name: &str) -> Result<Namespace, Error> {
        let catalog = self.state.engine.catalog();
        namespaces::visible(&catalog, caller, catalog.public_schema().resolve(name))
    }
}

impl VisibleSchema {
    pub fn of<'a>(
        state: &'a ExecutorState,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let context = StatementEnv::new(
                state,
                caller,
                Namespace::default_namespace(),
                RequestMeta::default(),
            )
            .context();
            let catalog = &context.read_view.catalog;
            let mut views = Vec::from_iter(
                catalog
                    .views()
                    .filter(|view| visibility::sees_view(catalog, caller, view))
                    .map(|view| (Arc::clone(view), Vec::new())),
            );
            for (view, fields) in &mut views {
                *fields = state
                    .runner
                    .view_fields(caller, Arc::clone(view), &context)
                    .await?;
            }
            Ok(Self {
                namespaces: catalog
                    .namespaces()
                    .filter(|def| namespaces::visible(catalog, caller, def.name.as_str()).is_ok())
                    .map(|def| NamespaceDef::clone(def))
                    .collect(),
                tables: catalog
                    .tables()
                    .filter(|table| caller.can_see(&table.def))
                    .cloned()
                    .collect(),
                views,
            })
        })
    }
}

fn parameter_name(parameter: ParameterType) -> String {
    match parameter {
        // The dimension is not known.
        ParameterType::Scalar(DataType::Embedding(_)) => "VECTOR".to_owned(),
        ParameterType::Scalar(data_type) => data_type.to_string(),
        ParameterType::Array(element) => format!("{element}[]"),
        ParameterType::Interval => "INTERVAL".to_owned(),
        ParameterType::Jsonb => "JSONB".to_owned(),
        ParameterType::JsonbArray => "JSONB[]".to_owned(),
    }
}

fn result_column(field: Field) -> ResultColumn {
    let sql_type = match field.declared {
        Some(DeclaredType::Record(_)) => "RECORD".to_owned(),
        declared => type_name(&ColumnType {
            declared,
            ..field.data_type.into()
        }),
    };
    ResultColumn {
        name: field.name,
        sql_type,
        nullable: !field.flags.contains(&FieldFlag::NotNull),
    }
}
