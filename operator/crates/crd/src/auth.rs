//! Users, roles and authentication of a cluster: `spec.auth` and `status.auth`.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// The user of the operator. It is the same in all clusters, so that the operator can manage a cluster
/// that was restored from the backup of another one.
pub const OPERATOR_USER: &str = "quorate-operator";

/// The role of the certificate in the Secret `<cluster>-client`.
pub const CLIENT_ROLE: &str = "quorate-client";

/// A key of a Secret, which becomes a part of a path and of a flag.
const SECRET_KEY: &str = r"^[a-zA-Z0-9_-][a-zA-Z0-9._-]*$";

/// In CEL, what `manifests::user_secret_name` does to the name of a user.
const IN_SECRET_NAME: &str =
    ".lowerAscii().replace('_', '-').replace('.', '-').replace('@', '-').replace(':', '-')";

/// Users, roles and authentication; it requires TLS or allowWithoutTLS. Users and roles that were never listed here are not changed.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Auth {
    /// If true, a client may do only what the roles of its user permit. Its user is the common name of its certificate, unless it logs in with a password. Members restart only if tls.allowPlaintext is set.
    #[serde(default)]
    pub enabled: bool,

    /// Secret of yours with the password of the user root in the key password. Default: the operator generates one, in the Secret NAME-root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub root_password_secret_name: Option<String>,

    /// Key of the password in that Secret, such as etcd-root-password. Default: password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = SECRET_KEY))]
    pub root_password_secret_key: Option<String>,

    /// If true, auth needs no TLS, and the operator logs in as root. Passwords and tokens then cross the network in plain text, and every Pod that reaches the port for members can change all data. It requires rootPasswordSecretName.
    #[serde(rename = "allowWithoutTLS", default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_without_tls: bool,

    /// If set, the members issue JSON Web Tokens, which all of them accept, also after a restart. A change restarts the members one by one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwt: Option<Jwt>,

    /// Users. Each gets a certificate in the Secret NAME-user-USER, unless the certificates are from Secrets of yours; there USER is in lower case, and has - in place of _ . @ and :. A user that is removed from this list is deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[x_kube(validation = Rule::new(format!("self.all(a, self.exists_one(b, a.name{IN_SECRET_NAME} == b.name{IN_SECRET_NAME}))"))
        .message("the names of two users must differ in more than case and punctuation, because app_user and App-User would both get the Secret NAME-user-app-user")
        .reason(Reason::FieldValueInvalid))]
    pub users: Vec<AuthUser>,

    /// Roles. A role that is removed from this list is deleted. The certificate in the Secret NAME-client has the role quorate-client, which may read and write all keys unless it is listed here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub roles: Vec<AuthRole>,
}

impl Auth {
    /// Whether the operator has to maintain users and roles.
    pub fn is_used(&self) -> bool {
        self.enabled || !self.users.is_empty() || !self.roles.is_empty()
    }

    /// The key of the password in `root_password_secret_name`.
    pub fn root_password_key(&self) -> &str {
        let key = self.root_password_secret_key.as_deref();
        key.filter(|_| self.root_password_secret_name.is_some()).unwrap_or("password")
    }
}

/// The key and the lifetime of JSON Web Tokens.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Jwt {
    /// Secret of yours with the private key in PEM. The members read it at their start.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,

    /// Key of the private key in that Secret, such as jwt-token.pem.
    #[schemars(length(max = 253), regex(pattern = SECRET_KEY))]
    pub secret_key: String,

    /// Signing method. Default: RS256.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "HS256", "HS384", "HS512"]))]
    pub sign_method: Option<String>,

    /// Lifetime of a token, such as 10m. Default: 5m.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<crate::DurationText>,
}

/// A user of the store.
#[derive(KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!(self.name in ['root', 'quorate-operator'])")
        .message("the operator maintains the users root and quorate-operator; choose another name, and give it the role root if it needs all rights")
        .reason(Reason::FieldValueForbidden),
    validation = Rule::new("self.name.matches('^[A-Za-z0-9]([A-Za-z0-9_.@:-]*[A-Za-z0-9])?$')")
        .message("the name of a user must consist of letters, digits and - _ . @ :, and begin and end with a letter or digit, such as app_user")
        .reason(Reason::FieldValueInvalid)
)]
pub struct AuthUser {
    /// Name of the user, such as app_user, and common name of its certificate.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,

    /// Names of its roles. The role root permits everything, including compaction, snapshots and membership changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(min = 1, max = 63)))]
    pub roles: Vec<String>,

    /// Secret of yours with a password in the key password. Without it, the user cannot log in with a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub password_secret_name: Option<String>,
}

/// A set of permissions.
#[derive(KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.name != 'root'")
        .message("the role root is built in and permits everything; choose another name")
        .reason(Reason::FieldValueForbidden)
)]
pub struct AuthRole {
    /// Name of the role.
    #[schemars(length(min = 1, max = 63))]
    pub name: String,

    /// The keys that users with this role may read or write.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    pub permissions: Vec<Permission>,
}

/// The permission to read or write one key, a range of keys, or all keys with a prefix.
#[derive(KubeSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.key) != has(self.prefix)")
        .message("a permission needs either key or prefix")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("!has(self.rangeEnd) || has(self.key) && self.key < self.rangeEnd")
        .message("rangeEnd of a permission needs a key that is less than it")
        .reason(Reason::FieldValueInvalid)
)]
pub struct Permission {
    /// Whether the keys may be read, written, or both.
    pub access: Access,

    /// All keys that begin with this text. An empty text means all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub prefix: Option<String>,

    /// One key, or with rangeEnd the first key of a range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub key: Option<String>,

    /// The first key after the range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub range_end: Option<String>,
}

/// Whether keys may be read and watched (Read), written and deleted (Write), or both (ReadWrite).
#[derive(JsonSchema, Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// Read and watch.
    Read,
    /// Write and delete.
    Write,
    /// Both.
    ReadWrite,
}

/// The users and roles that the operator maintains. Each is recorded before it is created, and until it is deleted.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuthStatus {
    /// Whether authentication is enabled in the store.
    #[serde(default)]
    pub enabled: bool,

    /// Whether spec.auth.enabled has enabled it. Otherwise the operator does not disable it.
    #[serde(default)]
    pub enabled_by_spec: bool,

    /// Common name of the certificate for applications.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 1024))]
    pub client_user: String,

    /// Earlier common names of this certificate, each with the time at which its user is deleted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 4096))]
    pub former_client_users: BTreeMap<String, Time>,

    /// Generation of the last spec whose users, roles and passwords were applied completely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Name of the Secret with the password of the user root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub root_secret_name: Option<String>,

    /// Names of the users.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(max = 63)))]
    pub users: Vec<String>,

    /// Names of the users that may have a password.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(max = 63)))]
    pub users_with_password: Vec<String>,

    /// Users from a restored snapshot that spec.auth does not list, at most 32. They have their passwords and roles of that time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), inner(length(max = 256)))]
    pub restored_users: Vec<String>,

    /// Names of the roles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(max = 63)))]
    pub roles: Vec<String>,

    /// Passwords that were applied, but are probably not as intended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 1024)))]
    pub warnings: Vec<String>,
}
