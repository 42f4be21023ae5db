//! The tokens in `testdata/tokens.txt` were issued by etcd 3.7.3 with `ttl=10m` for the user root,
//! one for each signing method: method, private key, expiry, token.

use crate::{BASE64, Claims, Error, Jwt, TOKEN_BYTES_MAX};
use base64::Engine as _;

const TOKENS: &str = include_str!("../testdata/tokens.txt");
const NOW: u64 = 1_798_136_000;

/// Reads options whose keys are files in `testdata`.
fn configure(options: &str) -> Result<Jwt, Error> {
    let folder = concat!("-key=", env!("CARGO_MANIFEST_DIR"), "/testdata/");
    let mut warnings = Vec::new();
    let jwt = Jwt::from_options(&options.replace("-key=", folder), &mut warnings);
    assert_eq!(warnings, [""; 0], "{options}");
    jwt
}

fn jwt(options: &str) -> Jwt {
    configure(options).unwrap_or_else(|error| panic!("{options}: {error}"))
}

/// A token with any header and claims, signed with HS256.
fn token(header: &str, claims: &str) -> String {
    let signed = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
    let jwt = jwt("sign-method=HS256,priv-key=secret.txt");
    let signature = jwt.signer.and_then(|signer| signer.sign(signed.as_bytes()));
    format!("{signed}.{}", BASE64.encode(signature.expect("a signature")))
}

fn root(expiry: impl Into<Option<i64>>) -> Claims {
    Claims { username: "root".to_owned(), revision: 4, expiry_unix_seconds: expiry.into() }
}

#[test]
fn tokens_of_etcd_are_valid_until_their_expiry() {
    for line in TOKENS.lines() {
        let [method, key, expiry, token] = fields(line);
        let jwt = jwt(&format!("sign-method={method},priv-key={key}"));
        let expiry: u64 = expiry.parse().expect("a number");
        let claims = root(expiry as i64);
        assert_eq!(jwt.verify(token, expiry - 1), Ok(claims), "{method}");
        assert_eq!(
            jwt.verify(token, expiry),
            Err(Error::Token("token has invalid claims: token is expired")),
            "{method}"
        );
    }
}

#[test]
fn the_ttl_has_the_syntax_of_go() {
    for (ttl, seconds) in [("1.5h30m", 7200), ("1s1m", 61)] {
        let jwt = jwt(&format!("sign-method=HS256,priv-key=secret.txt,ttl={ttl}"));
        assert_eq!(jwt.ttl_seconds, seconds, "{ttl}");
    }
}

#[test]
fn issued_tokens_equal_those_of_etcd() {
    for line in TOKENS.lines() {
        let [method, key, expiry, token] = fields(line);
        let jwt = jwt(&format!("sign-method={method},priv-key={key},ttl=10m"));
        let now = expiry.parse::<u64>().expect("a number") - 600;
        let own = jwt.sign("root", 4, now).expect("there is a private key");
        let claims = root(now as i64 + 600);
        assert_eq!(jwt.verify(&own, now), Ok(claims), "{method}");
        if method.starts_with("PS") || method.starts_with("ES") {
            // The signature contains random numbers.
            assert_eq!(
                own.rsplit_once('.').expect("a token").0,
                &token[..own.rfind('.').expect("a token")]
            );
        } else {
            assert_eq!(own, token, "{method}");
        }
    }
}

fn fields(line: &str) -> [&str; 4] {
    let fields: Vec<&str> = line.split(' ').collect();
    fields.try_into().expect("four fields")
}

#[test]
fn a_token_of_one_method_is_rejected_by_all_others() {
    for configured in TOKENS.lines().map(fields) {
        let jwt = jwt(&format!("sign-method={},priv-key={}", configured[0], configured[1]));
        for other in TOKENS.lines().map(fields) {
            let accepted = jwt.verify(other[3], NOW).is_ok();
            assert_eq!(accepted, configured[0] == other[0], "{} {}", configured[0], other[0]);
        }
    }
}

#[test]
fn keys_are_read_in_every_format() {
    for (method, private, public) in [
        ("RS256", "rsa.pem", "rsa-pub.pem"),
        ("RS256", "rsa-pkcs8.pem", "rsa-pub-pkcs1.pem"),
        ("RS256", "rsa-2047.pem", "rsa-2047-pub.pem"),
        ("PS256", "rsa-2047.pem", "rsa-2047-pub.pem"),
        ("RS512", "rsa-2560.pem", "rsa-2560-pub.pem"),
        ("PS384", "rsa-2560.pem", "rsa-2560-pub.pem"),
        ("PS256", "rsa.pem", "rsa-cert.pem"),
        ("ES256", "p256.pem", "p256-pub.pem"),
        ("ES256", "p256-pkcs8.pem", "p256-cert.pem"),
        ("ES256", "p256.pem", "p256-cert-v1.pem"),
        ("ES256", "p256-without-public.pem", "p256-pub.pem"),
        ("ES384", "p384.pem", "p384-pub.pem"),
        ("ES512", "p521.pem", "p521-pub.pem"),
        ("ES512", "p521-pkcs8.pem", "p521-pub.pem"),
        ("EdDSA", "ed25519.pem", "ed25519-pub.pem"),
    ] {
        let both = jwt(&format!("sign-method={method},priv-key={private},pub-key={public}"));
        let public = jwt(&format!("sign-method={method},pub-key={public}"));
        let alone = jwt(&format!("sign-method={method},priv-key={private}"));
        let token = alone.sign("root", 4, NOW).expect("there is a private key");
        let claims = Ok(root(NOW as i64 + 300));
        assert_eq!(public.verify(&token, NOW), claims, "{method} {private}");
        assert_eq!(both.verify(&token, NOW), claims, "{method} {private}");
        assert_eq!(public.sign("root", 4, NOW), Err(Error::VerifyOnly));
    }
}

/// Each text starts with that of etcd, or of golang-jwt.
#[test]
fn invalid_options_are_reported_with_etcds_texts() {
    let options = "auth: invalid auth options: ";
    let missing = "auth: missing key data: ";
    let mismatch = "auth: public and private keys don't match";
    let rsa_private = "key is not a valid RSA private key: ";
    let rsa_public = "key is not a valid RSA public key: ";
    for (given, text) in [
        ("", options),
        ("sign-method=RS256,", options),
        ("sign-method", options),
        ("sign-method=RS256=1", options),
        ("priv-key=rsa.pem", options),
        ("sign-method=rs256,priv-key=rsa.pem", options),
        ("sign-method=none,priv-key=rsa.pem", options),
        ("sign-method=RS256,sign-method=RS256,priv-key=rsa.pem", options),
        ("sign-method=RS256,priv-key=absent.pem", options),
        ("sign-method=RS256,priv-key=rsa.pem,ttl=5", options),
        ("sign-method=RS256,priv-key=rsa.pem,ttl=0s", options),
        ("sign-method=RS256,priv-key=rsa.pem,ttl=1hour", options),
        ("sign-method=RS256", missing),
        ("sign-method=HS256,pub-key=secret.txt", missing),
        ("sign-method=ES256,priv-key=p256.pem,pub-key=p256-other-pub.pem", mismatch),
        (
            "sign-method=RS256,priv-key=secret.txt",
            "invalid key: Key must be a PEM encoded PKCS1 or PKCS8 key",
        ),
        ("sign-method=RS256,priv-key=p256.pem", rsa_private),
        ("sign-method=RS256,pub-key=p256-cert.pem", rsa_public),
        ("sign-method=RS256,pub-key=rsa-1024-pub.pem", rsa_public),
        (
            "sign-method=ES256,priv-key=p256-with-parameters.pem",
            "key is not a valid ECDSA private key: ",
        ),
        ("sign-method=ES384,priv-key=p256.pem", "key is not a valid ECDSA private key: "),
        ("sign-method=ES512,pub-key=p384-pub.pem", "key is not a valid ECDSA public key: "),
        ("sign-method=EdDSA,pub-key=rsa-pub.pem", "key is not a valid Ed25519 public key: "),
    ] {
        let error = configure(given).expect_err(given).to_string();
        assert!(error.starts_with(text), "{given}: {error}");
    }
}

#[test]
fn the_error_for_a_key_file_names_the_cause() {
    for (option, cause) in [
        ("priv-key=p256-byte-order-mark.pem", "byte order mark"),
        ("priv-key=p256-encrypted.pem", "encrypted with a password"),
        ("priv-key=p256-pub.pem", r#"is "PUBLIC KEY""#),
        ("pub-key=p256.pem", r#"is "EC PRIVATE KEY""#),
    ] {
        let error = configure(&format!("sign-method=ES256,{option}")).expect_err(option);
        assert!(error.to_string().contains(cause), "{option}: {error}");
    }
}

#[test]
fn unknown_options_cause_warnings() {
    let secret = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/secret.txt");
    let options = format!("sign-method=HS256,priv-key={secret},lifetime=1h");
    let mut warnings = Vec::new();
    let jwt = Jwt::from_options(&options, &mut warnings).expect("the options are valid");
    assert_eq!(warnings.len(), 1);
    assert!(warnings[0].contains("lifetime"), "{warnings:?}");
    assert_eq!(
        format!("{jwt:?}"),
        r#"Jwt { method: "HS256", can_sign: true, ttl_seconds: 300, .. }"#
    );
}

/// The results are those of golang-jwt 5.3.1 for the same tokens at the same time.
#[test]
fn claims_are_checked_as_in_golang_jwt() {
    let jwt = jwt("sign-method=HS256,priv-key=secret.txt");
    for (claim, accepted) in [
        (r#""exp":1798136001"#, true),
        (r#""exp":1798136000"#, false),
        (r#""exp":1798136000.9"#, false),
        (r#""exp":17981360010e-1"#, true),
        (r#""exp":0"#, true),
        (r#""exp":-1"#, false),
        (r#""exp":9223371974719178000"#, true),
        (r#""exp":9223371974719180800"#, false),
        (r#""exp":1e300"#, false),
        (r#""exp":1e400"#, false),
        (r#""exp":"1898136000""#, false),
        (r#""exp":null"#, false),
        (r#""exp":1,"exp":1798136001"#, true),
        (r#""nbf":1798136000"#, true),
        (r#""nbf":1798136000.9"#, true),
        (r#""nbf":1798136001"#, false),
        (r#""nbf":1e300"#, true),
        (r#""nbf":null"#, false),
        (r#""iat":1898136000"#, true),
        (r#""iat":null,"aud":5,"iss":[]"#, true),
        (r#""username":null"#, false),
        (r#""revision":"4""#, false),
        (r#""x":1}"#, false),
    ] {
        let claims = format!(r#"{{"revision":4,"username":"root",{claim}}}"#);
        let result = jwt.verify(&token(r#"{"alg":"HS256"}"#, &claims), NOW);
        assert_eq!(result.is_ok(), accepted, "{claim}: {result:?}");
    }
    for claims in ["", "null", "[]", "{}", r#"{"username":"root"}"#, r#"{"revision":4}"#] {
        let result = jwt.verify(&token(r#"{"alg":"HS256"}"#, claims), NOW);
        assert!(result.is_err(), "{claims}");
    }
    for (header, accepted) in [
        (r#" {"alg":"HS256","crit":["x"],"x":1} "#, true),
        (r#"{"alg":"none","alg":"HS256"}"#, true),
        (r#"{"alg":"HS256","alg":"none"}"#, false),
        (r#"{"alg":"none"}"#, false),
        (r#"{"alg":"hs256"}"#, false),
        (r#"{"alg":"HS384"}"#, false),
        (r#"{"alg":null}"#, false),
        ("{}", false),
        ("null", false),
        ("", false),
    ] {
        let result = jwt.verify(&token(header, r#"{"revision":4,"username":"root"}"#), NOW);
        assert_eq!(result.is_ok(), accepted, "{header}: {result:?}");
    }
}

#[test]
fn a_damaged_token_is_rejected() {
    for line in TOKENS.lines() {
        let [method, key, _, token] = fields(line);
        let jwt = jwt(&format!("sign-method={method},priv-key={key}"));
        for at in (0..token.len()).step_by(11) {
            let replaced = if token.as_bytes()[at] == b'Q' { "R" } else { "Q" };
            let changed = format!("{}{replaced}{}", &token[..at], &token[at + 1..]);
            for damaged in [&token[..at], &token[at + 1..], &changed] {
                assert!(jwt.verify(damaged, NOW).is_err(), "{method}: {damaged}");
            }
        }
        for damaged in
            [format!("{token}."), format!("{token}="), format!(".{token}"), "..".to_owned()]
        {
            assert!(jwt.verify(&damaged, NOW).is_err(), "{method}: {damaged}");
        }
    }
}

/// golang-jwt accepts these tokens; `docs/reference/known-differences.md` lists them.
#[test]
fn tokens_that_only_golang_jwt_accepts_are_rejected() {
    let salt = include_str!("../testdata/ps256-other-salt.txt").trim_end();
    let result = jwt("sign-method=PS256,pub-key=rsa-pub.pem").verify(salt, NOW);
    assert_eq!(result, Err(Error::Token("token signature is invalid")));

    let jwt = jwt("sign-method=HS256,priv-key=secret.txt");
    let header = r#"{"alg":"HS256"}"#;
    let claims = |more: &str| format!(r#"{{"revision":4,"username":"root","x":{more}}}"#);
    for more in [r#""\ud800""#, &format!("{}{}", "[".repeat(127), "]".repeat(127))] {
        assert!(jwt.verify(&token(header, &claims(more)), NOW).is_err(), "{more}");
    }
    let long = |length| token(header, &claims(&format!("{:?}", "a".repeat(length))));
    assert_eq!(jwt.verify(&long(TOKEN_BYTES_MAX * 3 / 4 - 200), NOW), Ok(root(None)));
    assert!(jwt.verify(&long(TOKEN_BYTES_MAX * 3 / 4), NOW).is_err());
}
