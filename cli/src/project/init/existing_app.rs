//! Adds a template's migrations, client, and worker or routes to an existing Vite, Next.js or Expo app, without its screens.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;

use kalam_cli_common::find_binary::find_binary;
use serde_json::{Value as Json, json};

use super::{Files, PACKAGE_PATH, write};
use crate::error::Error;
use crate::project::{CONFIG, MANIFEST, MIGRATIONS, ProjectError, print, read_json};

/// The template's dependencies that its worker needs.
const WORKER_PACKAGES: [&str; 9] = [
    "@ai-sdk/anthropic",
    "@ai-sdk/deepseek",
    "@ai-sdk/google",
    "@ai-sdk/mistral",
    "@ai-sdk/openai",
    "@ai-sdk/openai-compatible",
    "ai",
    "tsx",
    "zod",
];

const CLIENT: &str = r#"// The connection to KalamDB. `kalam dev` sets the URL.
import { createClient } from "kalam-link";
import { AccountSession } from "kalam-link/accounts";
import type { Database } from "./kalam-schema";

const url = String({URL} ?? "http://127.0.0.1:8080").split(",");

/** Signs users up, in and out. All tabs share it. */
export const session = new AccountSession({ url });

/** Returns a client for a signed-in user, such as `session.user.id`. */
export const connect = (user: string) =>
  createClient<Database>({ url, auth: session.authOf(user), values: "decoded" });
"#;

const EXPO_CLIENT: &str = r#"// The connection to KalamDB. `kalam dev` sets the URL.
import * as SecureStore from "expo-secure-store";
import { createClient } from "kalam-link";
import { AccountSession } from "kalam-link/accounts";
import { Platform } from "react-native";
import type { Database } from "./kalam-schema";

export const url = String(process.env.EXPO_PUBLIC_KALAM_URL ?? "http://127.0.0.1:8080").split(",");

// SecureStore allows only letters, digits, `.`, `-` and `_` in a key.
const safe = (key: string) => key.replace(/[^\w.-]/g, "_");
const storage = {
  getItem: (key: string) => SecureStore.getItem(safe(key)),
  setItem: (key: string, value: string) => SecureStore.setItem(safe(key), value),
};

/** Signs users up, in and out. The session survives a restart of the app. */
export const session = new AccountSession(Platform.OS === "web" ? { url } : { url, storage });

/** Returns a client for a signed-in user, such as `session.user.id`. */
export const connect = (user: string) =>
  createClient<Database>({ url, auth: session.authOf(user), values: "decoded" });
"#;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Framework {
    Next,
    Expo,
    Vite,
}

impl Framework {
    /// The package that identifies each framework. Vite is last, because other apps use it for their tests.
    const PACKAGES: [(&str, Self); 3] = [
        ("next", Self::Next),
        ("expo", Self::Expo),
        ("vite", Self::Vite),
    ];

    /// Returns the source of the module that connects to the server.
    fn client(self) -> String {
        match self {
            Self::Next => CLIENT.replace("{URL}", "process.env.NEXT_PUBLIC_KALAM_URL"),
            Self::Expo => EXPO_CLIENT.to_owned(),
            Self::Vite => CLIENT.replace("{URL}", "import.meta.env.VITE_KALAM_URL"),
        }
    }
}

/// The app in the current directory.
pub(super) struct ExistingApp {
    manifest: Json,
    pub framework: Framework,
}

impl ExistingApp {
    pub fn find() -> Option<Self> {
        let manifest: Json = read_json(Path::new(MANIFEST)).ok()?;
        let (_, framework) = Framework::PACKAGES
            .into_iter()
            .find(|(package, _)| depends_on(&manifest, package))?;
        Some(Self {
            manifest,
            framework,
        })
    }

    /// Adds all files of a template that consists of Next.js routes and their modules.
    pub fn add_routes(&self, mut files: Files) -> Result<(), Error> {
        let template = take_manifest(&mut files);
        let exists = |path: &str| Path::new(path).is_dir();
        // Next.js ignores `src` if the root has one of its routers.
        let root = if exists("src") && !exists("app") && !exists("pages") {
            "src/"
        } else {
            ""
        };
        let files = Files::from_iter(files.into_iter().map(|(path, content)| {
            let is_source = path.starts_with("app/") || path.starts_with("lib/");
            let directory = if is_source { root } else { "" };
            (format!("{directory}{path}"), content)
        }));
        self.add(&files, &template)?;
        print("Added:");
        for path in files.keys() {
            print(&format!("  {path}"));
        }
        print(&format!(
            "Put your sign-in into {root}lib/kalam-user.ts, install the new package, and run `kalam dev`."
        ));
        Ok(())
    }

    /// Adds the migrations, the settings and the worker of an example app, and a client.
    pub fn add_backend(&self, mut files: Files) -> Result<(), Error> {
        let mut template = take_manifest(&mut files);
        let directory = if Path::new("src").is_dir() {
            "src"
        } else {
            "lib"
        };
        let (client, types) = (
            format!("{directory}/kalam.ts"),
            format!("{directory}/kalam-schema.ts"),
        );
        let schema = files.remove("src/schema.ts").unwrap_or_default();
        let backend = [
            MIGRATIONS,
            CONFIG,
            PACKAGE_PATH,
            "worker.",
            "worker/",
            "assistant/",
            "requirements.",
        ];
        files.retain(|path, _| backend.iter().any(|start| path.starts_with(start)));
        files.extend([
            (client.clone(), self.framework.client().into()),
            (types.clone(), schema),
        ]);
        for path in template["kalam"]["types"]
            .as_object_mut()
            .into_iter()
            .flat_map(|all| all.values_mut())
        {
            *path = json!(types);
        }
        // `kalam dev` generates this file from the app's own SQL.
        template["kalam"]["statements"] = json!(format!("{directory}/kalam-statements.d.ts"));
        self.add(&files, &template)?;
        let install = match self.framework {
            // Only Expo knows the version that matches the app's SDK.
            Framework::Expo => " with `npm install && npx expo install expo-secure-store`",
            Framework::Next | Framework::Vite => "",
        };
        print(&format!(
            "Added {MIGRATIONS}/, {CONFIG} and the client in {client}. Install the new packages{install}, and run `kalam dev`."
        ));
        Ok(())
    }

    /// Changes nothing if a file or a setting exists already.
    fn add(&self, files: &Files, template: &Json) -> Result<(), Error> {
        let npm = find_binary("npm").ok_or(ProjectError::NoNpm)?;
        // Another tool's migrations must not be mixed with these.
        let mut paths = files.keys().map(String::as_str).chain([MIGRATIONS]);
        if let Some(name) = paths.find(|path| Path::new(path).symlink_metadata().is_ok()) {
            return Err(ProjectError::Exists {
                name: name.to_owned(),
            }
            .into());
        }
        let has_worker = files.keys().any(|path| path.starts_with("worker."));
        let settings = self.settings(template, has_worker)?;

        // npm keeps the order and the indentation of the manifest.
        let status = Command::new(npm)
            .args(["pkg", "set", "--json"])
            .args(settings)
            .status();
        let program = "npm pkg set";
        match status.map_err(|source| Error::Program {
            program: program.to_owned(),
            source,
        })? {
            status if status.success() => write(files)?,
            status => return Err(ProjectError::Exited { program, status }.into()),
        }
        let ignored = Path::new(".gitignore");
        (fs::OpenOptions::new()
            .append(true)
            .create(true)
            .open(ignored))
        .and_then(|mut file| file.write_all(b"\n.env\n.kalam\n"))
        .map_err(Error::writing(ignored))
    }

    /// Returns the arguments of `npm pkg set`.
    fn settings(&self, template: &Json, has_worker: bool) -> Result<Vec<String>, ProjectError> {
        let mut kalam = template["kalam"].clone();
        let mut settings = vec![format!(
            "dependencies.kalam-link={}",
            template["dependencies"]["kalam-link"]
        )];
        // `kalam dev` runs this script, which Expo's templates call `start`.
        if self.framework == Framework::Expo && self.manifest["scripts"]["dev"].is_null() {
            settings.push(r#"scripts.dev="expo start""#.to_owned());
        }
        if !has_worker {
            kalam
                .as_object_mut()
                .map(|settings| settings.remove("worker"));
        } else if self.manifest["scripts"]["worker"].is_null() {
            settings.push(format!("scripts.worker={}", template["scripts"]["worker"]));
        } else {
            let name = "scripts.worker".to_owned();
            return Err(ProjectError::Exists { name });
        }
        for name in WORKER_PACKAGES
            .into_iter()
            .filter(|name| !depends_on(&self.manifest, name))
        {
            let version = template["dependencies"].get(name);
            settings.extend(version.map(|version| format!("dependencies.{name}={version}")));
        }
        settings.push(format!("kalam={kalam}"));
        Ok(settings)
    }
}

fn take_manifest(files: &mut Files) -> Json {
    let manifest = files.remove(MANIFEST).unwrap_or_default();
    serde_json::from_slice(&manifest).expect("a template has a valid manifest")
}

fn depends_on(manifest: &Json, package: &str) -> bool {
    ["dependencies", "devDependencies"]
        .iter()
        .any(|list| manifest[list].get(package).is_some())
}
