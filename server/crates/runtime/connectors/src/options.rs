//! The options of a connector, including its endpoint and its secrets, and their stored form.

use std::collections::BTreeMap;

use kalam_engine::Engine;
use kalam_model::connector::{ConnectorDef, ConnectorKind};
use kalam_model::versioned_msgpack;

use crate::error::Error;

/// The options that are stored encrypted. The path or the query string of a URL often has an access token.
pub(crate) const SECRETS: [&str; 4] = ["SECRET", "AUTHORIZATION", "PASSWORD", "URL"];

/// Options in plain text. Reading an option removes it, so that [`finish`](Self::finish) can reject the unknown ones.
#[derive(Clone, Default)]
pub(crate) struct Options(pub BTreeMap<String, String>);

impl Options {
    pub fn load(engine: &Engine, def: &ConnectorDef) -> Result<Self, Error> {
        let mut options = Self::without_secrets(def);
        if !def.sealed_secrets.is_empty() {
            let plain = engine
                .store()
                .files()?
                .decrypt(&associated_data(def), &def.sealed_secrets);
            let secrets: Option<BTreeMap<String, String>> =
                plain.and_then(|plain| versioned_msgpack::decode(&plain).ok());
            options.0.extend(secrets.ok_or(Error::WrongKey)?);
        }
        Ok(options)
    }

    pub fn without_secrets(def: &ConnectorDef) -> Self {
        let mut options = def.options.clone();
        if matches!(
            def.kind,
            ConnectorKind::KafkaSink { .. } | ConnectorKind::KafkaSource { .. }
        ) {
            options.insert("BROKERS".to_owned(), def.endpoint.clone());
        }
        Self(options)
    }

    /// Replaces the options of a definition, whose endpoint must be up to date.
    pub fn store(mut self, engine: &Engine, def: &mut ConnectorDef) -> Result<(), Error> {
        self.0.remove("BROKERS");
        let secrets = BTreeMap::from_iter(
            SECRETS
                .into_iter()
                .filter_map(|name| self.0.remove_entry(name)),
        );
        def.options = self.0;
        def.sealed_secrets = if secrets.is_empty() {
            Vec::new()
        } else {
            engine
                .store()
                .files()?
                .encrypt(&associated_data(def), &versioned_msgpack::encode(&secrets))
                .map_err(kalam_engine::Error::from)?
        };
        Ok(())
    }

    pub fn text(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    pub fn required(&mut self, name: &str) -> Result<String, Error> {
        self.text(name)
            .filter(|text| !text.is_empty())
            .ok_or_else(|| Error::option(name, "is required"))
    }

    pub fn number(&mut self, name: &str, max: u32) -> Result<Option<u32>, Error> {
        let parse = |text: String| {
            text.trim()
                .parse()
                .ok()
                .filter(|number| (1..=max).contains(number))
                .ok_or_else(|| Error::option(name, format!("must be a number from 1 to {max}")))
        };
        self.text(name).map(parse).transpose()
    }

    pub fn flag(&mut self, name: &str) -> Result<bool, Error> {
        self.choice(name, &[("false", false), ("true", true)])
    }

    /// Reads one of several words, in any case. The first is the default.
    pub fn choice<T: Copy>(&mut self, name: &str, choices: &[(&str, T)]) -> Result<T, Error> {
        let text = self.text(name);
        let chosen = choices.iter().find(|(word, _)| {
            text.as_ref()
                .is_none_or(|text| text.eq_ignore_ascii_case(word))
        });
        chosen.map(|(_, value)| *value).ok_or_else(|| {
            let words = Vec::from_iter(choices.iter().map(|(word, _)| format!("'{word}'")));
            Error::option(name, format!("must be {}", words.join(" or ")))
        })
    }

    pub fn finish(self) -> Result<(), Error> {
        self.0.keys().next().map_or(Ok(()), |name| {
            Err(Error::option(name, "does not apply to this connector"))
        })
    }
}

fn associated_data(def: &ConnectorDef) -> Vec<u8> {
    versioned_msgpack::encode(&("connector", def.id.to_string(), &def.endpoint))
}
