//! Compiles RAISE, ASSERT and GET DIAGNOSTICS.

use kalam_link_core::diagnostics::Severity;
use kalam_link_core::quote;
use kalam_query_runtime::Error;

use super::Compiler;
use crate::program::{HANDLER_VARIABLES, Instruction, Level, Raise};

const LEVELS: [(&str, Level); 6] = [
    ("EXCEPTION", Level::Exception),
    ("WARNING", Level::Notice(Severity::Warning)),
    ("NOTICE", Level::Notice(Severity::Notice)),
    ("INFO", Level::Notice(Severity::Notice)),
    ("LOG", Level::Log),
    ("DEBUG", Level::Log),
];

impl Compiler<'_> {
    pub(super) fn raise(&mut self) -> Result<(), Error> {
        if self.cursor.is(";") {
            let handler = self
                .resolve(&[HANDLER_VARIABLES[0].to_owned()])
                .map(|(slot, _)| slot);
            let outside = || {
                self.cursor
                    .error("RAISE without arguments must be inside an exception handler")
            };
            self.emit(Instruction::Reraise(handler.ok_or_else(outside)?));
            return Ok(());
        }
        let level = LEVELS.iter().find(|(keyword, _)| self.cursor.eat(keyword));
        let mut raise = Raise {
            level: level.map_or(Level::Exception, |(_, level)| *level),
            ..Raise::default()
        };
        if let Some(format) = self.cursor.string() {
            raise.format = split_format(&format);
            while self.cursor.eat(",") {
                raise
                    .arguments
                    .push(self.expression_until(&[",", "USING"])?);
            }
            if raise.arguments.len() + 1 != raise.format.len() {
                return Err(self
                    .cursor
                    .error("RAISE needs one argument for each % in its message"));
            }
        } else if !self.cursor.is("USING") {
            let name = self.condition_name()?;
            raise.condition = Some(self.expression(&quote::literal(&name))?);
        }
        let mut separator = "USING";
        while self.cursor.eat(std::mem::replace(&mut separator, ",")) {
            self.raise_option(&mut raise)?;
        }
        self.emit(Instruction::Raise(Box::new(raise)));
        Ok(())
    }

    fn raise_option(&mut self, raise: &mut Raise) -> Result<(), Error> {
        let option = self.cursor.name()?.to_ascii_uppercase();
        if !self.cursor.eat_assignment() {
            return Err(self.cursor.expected("`=`"));
        }
        let value = self.expression_until(&[","])?;
        let is_repeated = match option.as_str() {
            "ERRCODE" => raise.condition.replace(value).is_some(),
            "DETAIL" => raise.detail.replace(value).is_some(),
            "HINT" => raise.hint.replace(value).is_some(),
            "MESSAGE" => {
                raise.arguments.push(value);
                !std::mem::replace(&mut raise.format, split_format("%")).is_empty()
            }
            _ => return Err(Error::unsupported(format!("the option {option} of RAISE"))),
        };
        if is_repeated {
            return Err(self.cursor.error(format!("RAISE specifies {option} twice")));
        }
        Ok(())
    }

    pub(super) fn assert(&mut self) -> Result<(), Error> {
        let condition = self.cursor.until(&[","])?;
        let skip = self.jump_unless(&format!("({condition}) IS NOT TRUE"))?;
        let message = if self.cursor.eat(",") {
            self.cursor.until(&[])?
        } else {
            "'assertion failed'"
        };
        let raise = Raise {
            format: split_format("%"),
            arguments: vec![self.expression(message)?],
            condition: Some(self.expression("'assert_failure'")?),
            ..Raise::default()
        };
        self.emit(Instruction::Raise(Box::new(raise)));
        self.patch([skip]);
        Ok(())
    }

    pub(super) fn get_diagnostics(&mut self) -> Result<(), Error> {
        let _ = self.cursor.eat("CURRENT") || self.cursor.eat("STACKED");
        self.cursor.expect("DIAGNOSTICS")?;
        loop {
            let target = self.target()?;
            if !self.cursor.eat_assignment() {
                return Err(self.cursor.expected("`=`"));
            }
            let item = self.cursor.name()?;
            let variable = match item.as_str() {
                "returned_sqlstate" => "sqlstate".to_owned(),
                "message_text" => "sqlerrm".to_owned(),
                other => format!("_{other}"),
            };
            if self.resolve(std::slice::from_ref(&variable)).is_none() {
                return Err(Error::unsupported(format!(
                    "the diagnostics item {} here",
                    item.to_ascii_uppercase()
                )));
            }
            let value = self.expression(&variable)?;
            self.emit(Instruction::Assign(target, Some(value)));
            if !self.cursor.eat(",") {
                return Ok(());
            }
        }
    }
}

/// Splits a message at each `%`. `%%` is a percent sign.
fn split_format(format: &str) -> Vec<String> {
    let (mut parts, mut part, mut chars) = (Vec::new(), String::new(), format.chars().peekable());
    while let Some(c) = chars.next() {
        if c == '%' && chars.next_if_eq(&'%').is_none() {
            parts.push(std::mem::take(&mut part));
        } else {
            part.push(c);
        }
    }
    parts.push(part);
    parts
}
