//! TLS to PostgreSQL: the service connects only if the certificate matches the host name.

use std::{
    fs,
    net::Ipv4Addr,
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::{Path, PathBuf},
};

use approval_store::{
    Store, StoreConfig, StoreError,
    postgres::{Cluster, Keep},
};
use rcgen::{BasicConstraints, IsCa};
use tempfile::TempDir;
use test_support::{
    certificates::{Authority, Certified, expired},
    database::{cluster_dir, connect, installation},
    edit::Edit,
    program::{bare_server, run},
    server::{Process, write_deployment},
};
use tokio_postgres::Client;
use uuid::Uuid;

/// The name that the database's certificate is for.
pub const NAME: &str = "db.test";

/// Connections over the network need TLS and a password.
const HBA: &str = "local all all trust\nhostssl all authority 127.0.0.0/8 scram-sha-256\n";
pub const PASSWORD: &str = "password-for-tests";

/// A cluster that listens on TCP, and the CA for its certificate.
pub struct TlsDatabase {
    cluster: Cluster,
    data: PathBuf,
    address: Ipv4Addr,
    pub authority: Authority,
    dir: TempDir,
}

impl TlsDatabase {
    /// Starts a database that has no TLS yet.
    pub async fn new() -> Self {
        // The default port on a unique address. All of 127.0.0.0/8 is loopback.
        let [second, third, fourth, ..] = Uuid::new_v4().into_bytes();
        let address = Ipv4Addr::new(127, second | 1, third, fourth);
        let dir = cluster_dir();
        let listen = format!("listen_addresses={address}");
        let cluster = Cluster::start(&installation(), &dir, &[&listen], Keep::Nothing).await;
        let cluster = cluster.unwrap();
        cluster.create_database("approvals").await.unwrap();
        let authority = Authority::new("databases");
        let data = dir.join("data");
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("ca.pem"), authority.pem()).unwrap();
        let secured = Self { cluster, data, address, authority, dir };
        secured.write("pg_hba.conf", HBA);
        let password = format!("ALTER ROLE authority PASSWORD '{PASSWORD}'");
        secured.admin().await.batch_execute(&password).await.unwrap();
        secured
    }

    pub async fn admin(&self) -> Client {
        connect(&self.cluster.url("postgres")).await
    }

    /// Writes a file for PostgreSQL, which requires that it owns its key and nobody else can read
    /// it.
    fn write(&self, file: &str, text: &str) {
        let path = self.data.join(file);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
        let owner = fs::metadata(&self.data).unwrap().uid();
        chown(&path, Some(owner), None).unwrap();
    }

    /// Installs or replaces the server's certificate.
    pub async fn show(&self, Certified { cert, key }: &Certified) {
        self.write("server.crt", cert);
        self.write("server.key", key);
        // New sessions get this setting, which shows when the reload has happened.
        let mark = Uuid::new_v4().to_string();
        let admin = self.admin().await;
        for (setting, value) in [("ssl", "on"), ("application_name", &mark)] {
            let alter = format!("ALTER SYSTEM SET {setting} = '{value}'");
            admin.batch_execute(&alter).await.unwrap();
        }
        admin.batch_execute("SELECT pg_reload_conf()").await.unwrap();
        loop {
            let session = self.admin().await.query_one("SHOW application_name", &[]).await;
            if session.unwrap().get::<_, &str>(0) == mark {
                return;
            }
        }
    }

    /// The database by a name, with options.
    pub fn url(&self, name: &str, options: &str) -> String {
        let address = self.address;
        format!(
            "host={name} hostaddr={address} user=authority password={PASSWORD} dbname=approvals {options}"
        )
    }

    /// The CA certificate file.
    pub fn ca(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    /// A store that trusts this authority.
    fn store(&self, name: &str, options: &str) -> Store {
        opens(&self.url(name, options), Some(self.ca())).unwrap()
    }
}

/// The error from connecting to a database.
async fn refused(store: Store) -> String {
    match store.schema_status().await {
        Err(StoreError::Unavailable { message: why, .. }) => why,
        other => panic!("{other:?}"),
    }
}

fn opens(url: &str, ca: Option<PathBuf>) -> Result<Store, approval_core::error::Error> {
    Store::new(&StoreConfig { ca, ..StoreConfig::new(url.to_owned(), 8) })
}

#[tokio::test]
async fn only_a_database_with_a_valid_certificate_is_used() {
    let secured = TlsDatabase::new().await;
    let no_tls = refused(secured.store(NAME, "")).await;
    assert!(no_tls.contains("does not support TLS"), "{no_tls}");

    secured.show(&secured.authority.certify(&[NAME])).await;
    for options in ["", "sslmode=require", "channel_binding=require"] {
        secured.store(NAME, options).schema_status().await.unwrap();
    }

    let options =
        format!("sslmode=verify-full sslrootcert={} connect_timeout=10", secured.ca().display());
    let from_provider = opens(&secured.url(NAME, &options), None).unwrap();
    from_provider.schema_status().await.unwrap();

    let others = secured.dir.path().join("others.pem");
    fs::write(&others, Authority::new("databases").pem()).unwrap();
    for options in ["", "sslmode=require", "sslmode=prefer", "sslmode=verify-full"] {
        let other_name = refused(secured.store("other.test", options)).await;
        assert!(other_name.contains("not valid for name"), "{other_name}");
        assert!(other_name.contains("add hostaddr"), "{other_name}");
        let other_authority = opens(&secured.url(NAME, options), Some(others.clone()));
        let other_authority = refused(other_authority.unwrap()).await;
        assert!(other_authority.contains("set database.ca"), "{other_authority}");
    }
    // The system's trust store, if there is one, lacks this CA.
    match opens(&secured.url(NAME, "sslmode=require"), None) {
        Ok(system) => assert!(refused(system).await.contains("set database.ca")),
        Err(none) => assert!(format!("{none:?}").contains("system"), "{none:?}"),
    }

    secured.show(&secured.authority.certify_with(&[NAME], expired)).await;
    let expired = refused(secured.store(NAME, "")).await;
    assert!(expired.contains("expired") && expired.contains("renew"), "{expired}");

    let is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    secured.show(&secured.authority.certify_with(&[NAME], |params| params.is_ca = is_ca)).await;
    let why = refused(secured.store(NAME, "")).await;
    assert!(why.contains("basicConstraints=CA:FALSE"), "{why}");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_server_works_with_a_database_that_requires_tls() {
    let secured = TlsDatabase::new().await;
    secured.show(&secured.authority.certify(&[NAME])).await;
    secured.store(NAME, "").migrate().await.unwrap();

    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("ca.pem"), secured.authority.pem()).unwrap();
    let url =
        format!("postgres://authority:{PASSWORD}@{NAME}/approvals?hostaddr={}", secured.address);
    let config = write_deployment(dir.path(), &url, "");
    let text = fs::read_to_string(&config).unwrap();
    let trusting = text.add_key("database.ca", "ca.pem");
    fs::write(&config, trusting).unwrap();

    let process = Process::of(dir).await;
    process.caller("backend").await.require("w1", "secret_write").await;

    let sessions = "SELECT count(*) FILTER (WHERE s.ssl), count(*) FILTER (WHERE NOT s.ssl)
        FROM pg_stat_ssl AS s JOIN pg_stat_activity AS a USING (pid) WHERE a.client_addr IS NOT NULL";
    let sessions = secured.admin().await.query_one(sessions, &[]).await.unwrap();
    assert!(sessions.get::<_, i64>(0) >= 1, "over TLS");
    assert_eq!(sessions.get::<_, i64>(1), 0, "without");
}

#[tokio::test]
async fn new_connections_use_the_rotated_password_and_ca_or_the_last_good_ones() {
    let secured = TlsDatabase::new().await;
    secured.show(&secured.authority.certify(&[NAME])).await;
    let url = secured.url(NAME, "");
    let url_file = secured.dir.path().join("url");
    fs::write(&url_file, &url).unwrap();
    let config = StoreConfig {
        url_file: Some(url_file.clone()),
        ca: Some(secured.ca()),
        ..StoreConfig::new(url.clone(), 1)
    };
    let store = Store::new(&config).unwrap();
    let connect_again = async || store.migrations().await.map_err(|failure| failure.to_string());
    connect_again().await.unwrap();

    secured.admin().await.batch_execute("ALTER ROLE authority PASSWORD 'rotated'").await.unwrap();
    assert!(connect_again().await.unwrap_err().contains("the login was refused"));
    fs::write(&url_file, url.must_replace(PASSWORD, "rotated") + "\n").unwrap();
    connect_again().await.unwrap();

    let next = Authority::new("the next CA");
    fs::write(secured.ca(), next.pem()).unwrap();
    connect_again().await.expect_err("the old CA is no longer trusted");
    secured.show(&next.certify(&[NAME])).await;
    connect_again().await.unwrap();

    for file in [url_file, secured.ca()] {
        for unusable in ["", "password='half", &secured.url("other.test", "")] {
            fs::write(&file, unusable).unwrap();
            connect_again().await.expect(unusable);
        }
        fs::remove_file(&file).unwrap();
        connect_again().await.unwrap();
    }
}

#[test]
fn an_unreadable_ca_file_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let ca = dir.path().join("ca.pem");
    let problem = || format!("{:?}", opens("host=db.test", Some(ca.clone())).err().unwrap());
    assert!(problem().contains("ca.pem cannot be read"), "{}", problem());
    fs::write(&ca, "nothing").unwrap();
    assert!(problem().contains("contains no certificate"), "{}", problem());
}

#[tokio::test]
#[ignore = "slow"]
async fn backup_and_restore_verify_the_certificate_and_hide_the_password() {
    let secured = TlsDatabase::new().await;
    secured.show(&secured.authority.certify(&[NAME])).await;
    secured.store(NAME, "").migrate().await.unwrap();
    let dir = secured.dir.path();
    let bin = installation().bin().to_owned();
    write_deployment(dir, &secured.url(NAME, "sslmode=require"), "");
    let run_with = async |bin: &Path, command: &str| {
        let mut command = bare_server(&[command, "backup.tar.gz"]);
        command.current_dir(dir).env("PG_BIN", bin).env("SSL_CERT_FILE", secured.ca());
        run(command).await
    };
    let saved = run_with(&bin, "backup").await;
    assert_eq!(saved.code, Some(0), "{saved:?}");
    let owner = connect(&secured.cluster.url("approvals")).await;
    let replace = "DROP SCHEMA approval_authority CASCADE; CREATE TABLE unrelated ()";
    owner.batch_execute(replace).await.unwrap();
    assert!(run_with(&bin, "restore").await.err.contains("not empty"));
    owner.batch_execute("DROP TABLE unrelated").await.unwrap();
    let restored = run_with(&bin, "restore").await;
    assert_eq!(restored.code, Some(0), "{restored:?}");

    // This pg_dump prints its arguments, and expects another name than the certificate has.
    let script = format!(
        "#!/bin/bash\necho \"$@\" >&2\nexec '{}/pg_dump' \"${{@/{NAME}/other.test}}\"\n",
        bin.display()
    );
    fs::write(dir.join("pg_dump"), script).unwrap();
    fs::set_permissions(dir.join("pg_dump"), PermissionsExt::from_mode(0o755)).unwrap();
    let refused = run_with(dir, "backup").await;
    assert!(refused.err.contains("does not match host name"), "{refused:?}");
    assert!(refused.err.contains("--dbname") && !refused.err.contains(PASSWORD), "{refused:?}");
}
