//! Parsing `oidc.providers` from a file and from the environment. No server is started, so no keys are fetched.

use kalam_server::config::{Config, Overrides};
use serde_json::{Value, json};

use super::with;

fn of_file(text: &str) -> Config {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    Config::load(Some(file.path()), |_| None, &Overrides::default()).unwrap()
}

fn of_environment(providers: &Value) -> Result<Config, String> {
    let variable = |name: &str| (name == "KALAMDB_OIDC_PROVIDERS").then(|| providers.to_string());
    Config::load(None, variable, &Overrides::default()).map_err(|error| error.to_string())
}

#[test]
fn file_environment_and_printed_form_are_equivalent() {
    let file = of_file(
        "[[oidc.providers]]\nissuer = 'https://id.example'\naudience = ['a', 'b']\nsign_up_prefix = 'id:'\n",
    );
    let providers =
        json!([{"issuer": "https://id.example", "audience": ["a", "b"], "sign_up_prefix": "id:"}]);
    let environment = of_environment(&providers).unwrap();
    assert_eq!(file.oidc.providers, environment.oidc.providers);
    assert_eq!(file.oidc.providers, of_file(&file.to_toml()).oidc.providers);
}

#[test]
fn optional_fields_survive_printing() {
    let providers = json!([{
        "issuer": "http://keycloak.example", "issuer_aliases": ["keycloak"], "audience": "a",
        "audience_claim": "azp", "allow_http": true, "allow_exchange": true,
    }]);
    let config = of_environment(&providers).unwrap();
    let printed = of_file(&config.to_toml());
    assert_eq!(config.oidc.providers, printed.oidc.providers);
}

#[test]
fn the_compose_file_passes_the_providers_through() {
    let compose = include_str!("../../../../../docker/run/single/docker-compose.yml");
    assert!(compose.contains("- KALAMDB_OIDC_PROVIDERS\n"));
}

#[test]
fn errors_name_the_invalid_provider_field() {
    let first = json!({"issuer": "https://one.example", "audience": "a", "sign_up_prefix": "id:"});
    let second = json!({"issuer": "https://two.example", "audience": "a"});
    let keys = "https://two.example/keys";
    for (fields, named) in [
        (json!({"audience": null}), "`audience`"),
        (json!({"audience": []}), "`audience`"),
        (json!({"audience": 1}), "audience"),
        (json!({"issuer": ""}), "`issuer`"),
        (json!({"issuer": first["issuer"]}), "the same `issuer`"),
        (json!({"issuer": "http://two.example"}), "https"),
        (json!({"issuer": "http://two.example"}), "`allow_http`"),
        (json!({"issuer_aliases": [""]}), "`issuer_aliases`"),
        (json!({"issuer_aliases": [first["issuer"]]}), "or alias"),
        (json!({"audience_claim": "sub"}), "`client_id`"),
        (
            json!({"allow_http": true, "jwks_url": "file:///keys"}),
            "`jwks_url`",
        ),
        (json!({"jwks_url": "file:///keys"}), "`jwks_url`"),
        (json!({"jwks_url": "https://u:p@two.example"}), "`jwks_url`"),
        (json!({"jwks_url": keys, "discovery_url": keys}), "not both"),
        (json!({"sign_up_prefix": ""}), "`sign_up_prefix`"),
        (json!({"sign_up_prefix": "id:2"}), "`sign_up_prefix`"),
        (json!({"secret": "s"}), "`secret`"),
    ] {
        let error = of_environment(&json!([first, with(second.clone(), &fields)])).unwrap_err();
        assert!(error.contains("KALAMDB_OIDC_PROVIDERS"), "{error}");
        assert!(error.contains(named), "{fields}: {error}");
    }
}

#[test]
fn the_prefix_of_services_cannot_overlap_with_that_of_a_provider() {
    let providers =
        json!([{"issuer": "https://id.example", "audience": "a", "sign_up_prefix": "id:"}]);
    for (prefix, is_valid) in [
        ("app:", true),
        ("id", false),
        ("id:a", false),
        ("a/", false),
    ] {
        let variable = |name: &str| match name {
            "KALAMDB_OIDC_PROVIDERS" => Some(providers.to_string()),
            "KALAMDB_ACCOUNTS_SERVICE_SIGN_UP_PREFIX" => Some(prefix.to_owned()),
            _ => None,
        };
        let config = Config::load(None, variable, &Overrides::default());
        assert_eq!(config.is_ok(), is_valid, "{prefix}");
    }
}
