//! The Secrets with the passwords of a cluster's users.

use std::collections::BTreeMap;

use crd::QuorateCluster;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use rustix::rand::{GetRandomFlags, getrandom};

use super::changes::ROOT;
use crate::context::Scope;
use crate::ensure::certificates::secrets::{read_given_secret, read_secret, text};
use crate::error::{Error, api_error};
use crate::kubernetes::requests::apply;

pub(super) const PASSWORD: &str = "password";

/// The limit of bcrypt, with which members hash passwords.
const PASSWORD_BYTES_MAX: usize = 72;

/// The passwords by user, and warnings about them. A Secret without a valid password is added to
/// `problems`, and delays no other user.
pub(super) async fn read_passwords(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
    problems: &mut Vec<String>,
) -> Result<(BTreeMap<String, String>, Vec<String>), Error> {
    let spec = &cluster.spec.auth;
    let mut secrets = Vec::new();
    match &spec.root_password_secret_name {
        _ if !spec.is_used() => {}
        Some(name) => secrets.push((ROOT, name.clone(), spec.root_password_key())),
        None => secrets.push((ROOT, ensure_root_secret(scope, cluster).await?, PASSWORD)),
    }
    for user in &spec.users {
        if let Some(name) = &user.password_secret_name {
            secrets.push((&user.name, name.clone(), PASSWORD));
        }
    }
    let mut passwords = BTreeMap::new();
    let mut warnings = Vec::new();
    for (user, name, key) in secrets {
        let secret = read_given_secret(scope, &name).await?;
        match text(secret.as_ref(), key) {
            Some(password) if (1..=PASSWORD_BYTES_MAX).contains(&password.len()) => {
                warnings.extend(invisible_part(&password).map(|what| format!(
                    "the password of the user {user} in Secret {name} {what}, without which a login fails; if that is not intended, create the Secret with --from-literal={key}=..."
                )));
                passwords.insert(user.to_owned(), password);
            }
            _ => problems.push(format!(
                "the user {user} needs a Secret {name} with 1 to {PASSWORD_BYTES_MAX} bytes of UTF-8 in the key {key}, a final line break included; create or correct it"
            )),
        }
    }
    Ok((passwords, warnings))
}

/// Generates the password of root if there is none. Returns the name of its Secret.
async fn ensure_root_secret(scope: &Scope<'_>, cluster: &QuorateCluster) -> Result<String, Error> {
    let name = manifests::root_secret_name(&cluster.name_any());
    if read_secret(scope, cluster, &name).await?.is_none() {
        let secret = manifests::password_secret(cluster, &name, ROOT, &random_password()?);
        apply(&scope.api::<Secret>(), &secret).await.map_err(api_error("write a Secret"))?;
    }
    Ok(name)
}

/// What an editor or `echo` has probably added to a password. It is not removed: applications that get
/// the password from the same Secret send it too.
fn invisible_part(password: &str) -> Option<&'static str> {
    if password.ends_with(['\n', '\r']) {
        Some("ends with a line break")
    } else if password.starts_with('\u{feff}') {
        Some("begins with a byte order mark")
    } else {
        (password.trim() != password).then_some("begins or ends with white space")
    }
}

/// 160 random bits as hexadecimal digits.
pub(super) fn random_password() -> Result<String, Error> {
    let mut bytes = [0; 20];
    // The kernel fills a buffer of up to 256 bytes completely.
    getrandom(&mut bytes, GetRandomFlags::empty())
        .map_err(|error| Error::Auth(format!("the kernel returned no random bytes: {error}")))?;
    Ok(hex::encode(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_around_a_password_are_noticed() {
        for password in ["a\n", "a\r\n", "a\r", "a ", "\ta", "\u{feff}a", "a\u{a0}"] {
            assert!(invisible_part(password).is_some(), "{password:?}");
        }
        assert_eq!(invisible_part("two wörds"), None);
    }
}
