//! A profile of the shared files `~/.aws/config` and `~/.aws/credentials`.

use super::{Env, credentials};
use object_store::aws::AwsCredential;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;

/// Settings that choose credentials in a way that is not implemented.
const UNSUPPORTED: [&str; 5] =
    ["role_arn", "sso_session", "sso_start_url", "login_session", "credential_process"];

/// Settings by name. One that is nested under `s3 =` is called `s3.NAME`.
type Section = BTreeMap<String, String>;

/// The selected profile, merged from both files. It is empty if there is no default profile.
#[derive(Clone, Default)]
pub struct Profile {
    name: String,
    settings: Section,
}

impl Profile {
    /// Fails if a profile is named and does not exist, or if a named file cannot be read.
    pub fn load(env: &Env) -> Result<Profile, String> {
        let name = env.get("AWS_PROFILE").or(env.get("AWS_DEFAULT_PROFILE")).unwrap_or("default");
        let mut config = read(env, "AWS_CONFIG_FILE", "config")?;
        let mut credentials = read(env, "AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
        let in_config = config.remove(&format!("profile {name}"));
        let in_config = in_config.or_else(|| config.remove(name).filter(|_| name == "default"));
        let sections: Vec<Section> =
            in_config.into_iter().chain(credentials.remove(name)).collect();
        if sections.is_empty() && name != "default" {
            return Err(format!("the AWS profile {name:?} is in neither of the shared files"));
        }
        let mut settings: Section = sections.into_iter().flatten().collect();
        let services = settings.get("services").map(|name| format!("services {name}"));
        settings.extend(services.and_then(|section| config.remove(&section)).unwrap_or_default());
        Ok(Profile { name: name.to_owned(), settings })
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// The profile's access keys, if it has any.
    pub fn keys(&self) -> Result<Option<Arc<AwsCredential>>, String> {
        let about = |why| format!("the AWS profile {:?}: {why}", self.name);
        if let Some(setting) = UNSUPPORTED.iter().find(|setting| self.get(setting).is_some()) {
            return Err(about(format!(
                "{setting} is not supported; `aws configure export-credentials --format env` \
                 prints variables that work"
            )));
        }
        match (self.get("aws_access_key_id"), self.get("aws_secret_access_key")) {
            (None, None) => Ok(None),
            (id, secret) => credentials::keys(id, secret, self.get("aws_session_token"))
                .map(Some)
                .map_err(about),
        }
    }
}

/// The sections of the file that `variable` names, or else of `~/.aws/NAME`.
fn read(env: &Env, variable: &str, name: &str) -> Result<BTreeMap<String, Section>, String> {
    let path = env.get(variable).map_or_else(|| format!("~/.aws/{name}"), str::to_owned);
    let path = match (path.strip_prefix("~/"), env.get("HOME")) {
        (Some(rest), Some(home)) => format!("{home}/{rest}"),
        (Some(_), None) => return Ok(BTreeMap::new()),
        (None, _) => path,
    };
    match std::fs::read(&path) {
        Ok(bytes) => Ok(parse(&String::from_utf8_lossy(&bytes))),
        // A service often has a HOME that it may not read.
        Err(error) if error.kind() == ErrorKind::NotFound || env.get(variable).is_none() => {
            Ok(BTreeMap::new())
        }
        Err(error) => Err(format!("{path}: {error}")),
    }
}

fn parse(text: &str) -> BTreeMap<String, Section> {
    let mut sections = BTreeMap::<String, Section>::new();
    // `parent` is a setting without a value, and its indentation: deeper lines are nested in it.
    let (mut section, mut parent) = (String::new(), None::<(String, usize)>);
    for line in text.trim_start_matches('\u{feff}').lines() {
        let indentation = line.len() - line.trim_start().len();
        let line = without_comment(line).trim();
        if let Some((header, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let words = header.split_whitespace().map(|word| word.trim_matches('"'));
            (section, parent) = (words.collect::<Vec<_>>().join(" "), None);
            sections.entry(section.clone()).or_default();
        } else if let Some((name, value)) = line.split_once('=') {
            let (mut name, value) = (name.trim().to_ascii_lowercase(), value.trim());
            match &parent {
                Some((outer, depth)) if indentation > *depth => name = format!("{outer}.{name}"),
                _ => parent = value.is_empty().then(|| (name.clone(), indentation)),
            }
            if !value.is_empty() {
                let value = value.trim_matches('"').to_owned();
                sections.entry(section.clone()).or_default().insert(name, value);
            }
        }
    }
    sections
}

/// A comment begins with `#` or `;`, at the start of a line or after a space.
fn without_comment(line: &str) -> &str {
    let mut marks = line.match_indices(['#', ';']).map(|(at, _)| at);
    let start = marks.find(|at| *at == 0 || line[..*at].ends_with(char::is_whitespace));
    &line[..start.unwrap_or(line.len())]
}
