//! Lets a column of VALUES mix casts with literals, or with casts to other types.
//!
//! A cast carries its type as field metadata, and DataFusion rejects `VALUES (1::INT), (NULL)` with "Inconsistent metadata".
//! The result of a CASE has no metadata. JSON and UUID would become TEXT without it, so their cast is repeated instead.

use kalam_model::DataType;
use kalam_sql::ast::helpers::attached_token::AttachedToken;
use kalam_sql::ast::{self, CaseWhen, CastKind, Expr, Value, Values};
use kalam_sql::cast_type;

/// The stand-in for an array type. No other cast has it.
const ARRAY: DataType = DataType::File;

pub(crate) fn strip_values_metadata(values: &mut Values) {
    for column in 0..values.rows.first().map_or(0, |row| row.len()) {
        let cells = values.rows.iter_mut().map_while(|row| row.get_mut(column));
        let typed = Vec::from_iter(cells.filter_map(|cell| match &*cell {
            Expr::Cast {
                data_type: ast::DataType::Array(_),
                ..
            } => Some((Some(ARRAY), cell)),
            Expr::Cast { data_type, .. } => Some((cast_type(data_type).ok(), cell)),
            Expr::Value(_) | Expr::Array(_) | Expr::UnaryOp { .. } => Some((None, cell)),
            _ => None,
        }));
        if typed.windows(2).all(|pair| pair[0].0 == pair[1].0) {
            continue;
        }
        let string_cast = typed.iter().find_map(|(data_type, _)| match data_type {
            Some(DataType::Json) => Some(ast::DataType::JSON),
            Some(DataType::Uuid) => Some(ast::DataType::Uuid),
            _ => None,
        });
        if let Some(data_type) = string_cast {
            for (_, cell) in typed
                .into_iter()
                .filter(|(data_type, _)| data_type.is_none())
            {
                let expr = Box::new(std::mem::replace(cell, Expr::value(Value::Null)));
                *cell = Expr::Cast {
                    kind: CastKind::Cast,
                    expr,
                    data_type: data_type.clone(),
                    format: None,
                };
            }
            continue;
        }
        for (_, cast) in typed
            .into_iter()
            .filter(|(data_type, _)| data_type.is_some())
        {
            let when = CaseWhen {
                condition: Expr::value(Value::Boolean(true)),
                result: std::mem::replace(cast, Expr::value(Value::Null)),
            };
            *cast = Expr::Case {
                case_token: AttachedToken::empty(),
                end_token: AttachedToken::empty(),
                operand: None,
                conditions: vec![when],
                else_result: None,
            };
        }
    }
}
