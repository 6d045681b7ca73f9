//! `rusd cluster enable-auth`: creates root, and enables authentication.

use super::{StepOutcome, members};
use futures_util::future::join_all;
use rusd_base::error::Error;
use rusd_client::{Client, ConnectOptions};
use rusd_pb::etcdserverpb as rpc;
use rusd_pb::etcdserverpb::auth_client::AuthClient;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;

/// The name of both the user and the role.
const ROOT: &str = "root";
const PASSWORD_FILE_BYTES_MAX: usize = 4096;

/// The result of root's login at one endpoint.
enum LoginOutcome {
    Success,
    WrongPassword,
    AuthDisabled(Client),
}

pub fn read_password(path: &Path) -> Result<String, String> {
    let invalid = |reason: &str| format!("--root-password-file {}: {reason}", path.display());
    let limit = PASSWORD_FILE_BYTES_MAX as u64 + 1;
    let text = File::open(path).and_then(|file| io::read_to_string(file.take(limit)));
    let text = text.map_err(|error| invalid(&error.to_string()))?;
    if text.len() > PASSWORD_FILE_BYTES_MAX {
        return Err(invalid(&format!("larger than {PASSWORD_FILE_BYTES_MAX} bytes")));
    }
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(invalid("the password is empty")),
        password => Ok(password.to_owned()),
    }
}

/// Verifies the password, or enables authentication so that the next step can.
pub async fn step(options: &ConnectOptions, password: &str) -> Result<StepOutcome, String> {
    let options = &ConnectOptions { login: None, ..options.clone() };
    let timeout = options.dial_timeout + options.command_timeout;
    let log_in = async |client: Client| {
        let request = rpc::AuthenticateRequest { name: ROOT.into(), password: password.into() };
        let call = async |channel, request| AuthClient::new(channel).authenticate(request).await;
        match client.unary(timeout, request, call).await {
            Ok(_) => Ok(LoginOutcome::Success),
            Err(it) if it == Error::AuthFailed.text() => Ok(LoginOutcome::WrongPassword),
            Err(it) if it == Error::AuthNotEnabled.text() => Ok(LoginOutcome::AuthDisabled(client)),
            Err(error) => Err(error),
        }
    };
    let logins = options.endpoints.iter().map(|it| members::call_endpoint(options, it, log_in));
    Ok(match members::successes(join_all(logins).await)?.remove(0) {
        LoginOutcome::Success => {
            StepOutcome::Done("Authentication is enabled, and root's password is correct".into())
        }
        LoginOutcome::WrongPassword => {
            StepOutcome::Failure("authentication is enabled, but root has another password".into())
        }
        LoginOutcome::AuthDisabled(client) => {
            enable(&client, timeout, password).await?;
            StepOutcome::Progress("Created the user root".into())
        }
    })
}

async fn enable(client: &Client, timeout: Duration, password: &str) -> Result<(), String> {
    // An existing root is replaced: one that was created without a password cannot be given one.
    let request = rpc::AuthUserDeleteRequest { name: ROOT.into() };
    let call = async |channel, request| AuthClient::new(channel).user_delete(request).await;
    ignoring(Error::UserNotFound, client.unary(timeout, request, call).await)?;

    let (name, password) = (ROOT.into(), password.into());
    let request = rpc::AuthUserAddRequest { name, password, ..Default::default() };
    let call = async |channel, request| AuthClient::new(channel).user_add(request).await;
    client.unary(timeout, request, call).await?;

    let request = rpc::AuthRoleAddRequest { name: ROOT.into() };
    let call = async |channel, request| AuthClient::new(channel).role_add(request).await;
    ignoring(Error::RoleAlreadyExist, client.unary(timeout, request, call).await)?;

    let request = rpc::AuthUserGrantRoleRequest { user: ROOT.into(), role: ROOT.into() };
    let call = async |channel, request| AuthClient::new(channel).user_grant_role(request).await;
    client.unary(timeout, request, call).await?;

    let call = async |channel, request| AuthClient::new(channel).auth_enable(request).await;
    client.unary(timeout, rpc::AuthEnableRequest {}, call).await.map(drop)
}

fn ignoring<T>(harmless: Error, result: Result<T, String>) -> Result<(), String> {
    result.err().filter(|error| *error != harmless.text()).map_or(Ok(()), Err)
}
