//! A member logs in to PostgreSQL with a password that its commands cannot see.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use tempfile::TempDir;
use testkit::{Postgres, Process, log, wait_until};

const PASSWORD: &str = "s3cr@t";

#[test]
fn commands_do_not_see_a_postgres_password_in_the_query_or_in_pgpassword() -> Result<()> {
    if !Postgres::is_installed() {
        return Ok(());
    }
    let (data, folder, address) = (TempDir::new()?, TempDir::new()?, testkit::free_address());
    let files = Postgres::new(data.path())?;
    files.create("data", "fsync = off\n")?;
    let _server = files.serve("data", address)?;
    files.sql(
        address,
        &format!("CREATE ROLE ann LOGIN PASSWORD '{PASSWORD}' IN ROLE app"),
    )?;
    // A PGPASSWORD that the registry does not use belongs to the commands.
    let in_query = format!("?password={PASSWORD}");
    for (group, query, variable, seen) in [("a", "", PASSWORD, ""), ("b", &*in_query, "own", "own")]
    {
        let program = |arguments: &[&str]| {
            let mut command = Command::new(testkit::rebalanser!());
            command
                .args(arguments)
                .current_dir(&folder)
                .stderr(log(folder.path(), group));
            command.env(
                "REBALANSER_REGISTRY",
                format!("postgres://ann@{address}/app{query}"),
            );
            command
                .env("REBALANSER_GROUP", group)
                .env("PGPASSWORD", variable);
            command
        };
        ensure!(program(&["add", "resource"]).status()?.success());
        let script = r#"env > tmp && mv tmp "$REBALANSER_GROUP.env"; exec sleep 60"#;
        let _member = Process(program(&["run", "--ttl", "2s", "--", "sh", "-c", script]).spawn()?);
        let file = folder.path().join(format!("{group}.env"));
        wait_until("the command starts", || file.exists());
        ensure!(fs::read_to_string(file)?.contains(&format!("PGPASSWORD={seen}\n")));
    }
    for file in fs::read_dir(&folder)? {
        let text = fs::read_to_string(file?.path())?;
        ensure!(!text.contains(PASSWORD), "{text}");
    }
    Ok(())
}
