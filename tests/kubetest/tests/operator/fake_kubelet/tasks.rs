//! Containers that run `quorate-backup`, as the only container of a Pod or as an init container, and
//! those that check the source of a migration or reserve a node.
//!
//! They get their variables and volumes, and have a termination message. Mount paths in arguments
//! are replaced by directories of this machine.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, PersistentVolumeClaim, Pod, Secret};
use kube::{Api, Client, ResourceExt as _};
use manifests::backup::PROGRAM;
use manifests::migration::CHECK_CONTAINER;

use super::status::{Report, Runs, in_state, waiting};
use super::{Kubelet, log_path, write_secret};
use crate::control::kill_with_thread;
use crate::world::run_on_spawner;

const BACKOFF: Duration = Duration::from_secs(2);

/// The process is killed when this is dropped.
#[derive(Default)]
pub(super) struct Task {
    child: Option<Child>,
    runs: Runs,
}

impl Drop for Task {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // The process may have exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Kubelet {
    /// It has a directory for the UID of each Pod, in which `exec` runs the program as in its container.
    pub(crate) fn tasks_dir(&self) -> PathBuf {
        self.with(|state| state.dir.join("tasks"))
    }

    /// Runs such a container, if the Pod has one. Returns whether the Pod has a member that may start.
    pub(super) async fn sync_task(
        &self,
        client: &Client,
        pod: &Pod,
        report: &mut Report,
    ) -> Result<bool, kube::Error> {
        let spec = pod.spec.as_ref().expect("a Pod has a spec");
        let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let is_task = |container: &&Container| {
            container.command == Some(vec![PROGRAM.to_owned()])
                || container.name == CHECK_CONTAINER
                || container.args == Some(vec!["--version".to_owned()])
        };
        let Some(container) = containers.find(is_task) else {
            return Ok(true);
        };
        let is_init = !spec.containers.contains(container);
        let restarts = spec.restart_policy.as_deref() != Some("Never");
        let uid = pod.uid().unwrap_or_default();
        let dir = self.tasks_dir().join(&uid);
        let mut task = self.with(|state| state.tasks.remove(&uid)).unwrap_or_default();
        if let Some(Ok(Some(exit))) = task.child.as_mut().map(Child::try_wait) {
            let message = fs::read_to_string(dir.join("termination-log")).unwrap_or_default();
            task.child = None;
            task.runs.exit(exit, &message, BACKOFF);
        }
        let has_succeeded = task.runs.exit_code() == Some(0);
        let runs_again = !has_succeeded && (restarts || task.runs.exit_code().is_none());
        let mut error = None;
        if runs_again && task.runs.may_start() {
            match self.command(client, pod, container, &dir).await {
                Ok(mut command) => {
                    let child = run_on_spawner(move || kill_with_thread(&mut command).spawn());
                    task.child = Some(child.expect("quorate-backup is built"));
                    task.runs.start();
                }
                Err(missing) => error = Some(missing.to_string()),
            }
        }
        report.add(match error {
            Some(error) => in_state(container, waiting("CreateContainerConfigError", &error)),
            None => task.runs.status(container, runs_again),
        });
        let mut arguments = container.args.iter().flatten();
        let address = arguments.find_map(|word| word.strip_prefix("--listen=")?.split(':').next());
        report.address = address.map(str::to_owned);
        self.with(|state| state.tasks.insert(uid, task));
        Ok(is_init && has_succeeded)
    }

    async fn command(
        &self,
        client: &Client,
        pod: &Pod,
        container: &Container,
        dir: &Path,
    ) -> Result<Command, kube::Error> {
        let namespace = pod.namespace().unwrap_or_default();
        let secrets = Api::<Secret>::namespaced(client.clone(), &namespace);
        let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &namespace);
        fs::create_dir_all(dir).expect("the test directory is writable");
        let mut paths: Vec<(&str, PathBuf)> =
            vec![("/dev/termination-log", dir.join("termination-log"))];
        for mount in container.volume_mounts.iter().flatten() {
            let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
            let volume =
                volumes.find(|volume| volume.name == mount.name).expect("the Pod is valid");
            let mut path = dir.join(&volume.name);
            if let Some(claim) = &volume.persistent_volume_claim {
                path = self.volume(&claims.get(&claim.claim_name).await?.uid().unwrap_or_default());
            } else if let Some(name) =
                volume.secret.as_ref().and_then(|source| source.secret_name.as_ref())
            {
                write_secret(&path, &secrets.get(name).await?);
            }
            fs::create_dir_all(&path).expect("the test directory is writable");
            paths.push((&mount.mount_path, path));
        }
        let mut command = Command::new(match container.command {
            Some(_) => testkit::quorate().with_file_name(PROGRAM),
            None => testkit::quorate(),
        });
        command.env_clear();
        for word in container.args.iter().flatten() {
            command.arg(paths.iter().fold(word.clone(), |word, (from, to)| {
                word.replace(&format!("={from}"), &format!("={}", to.display()))
            }));
        }
        for variable in container.env.iter().flatten() {
            let mut value = variable.value.clone();
            if let Some(from) =
                variable.value_from.as_ref().and_then(|from| from.secret_key_ref.as_ref())
            {
                let data = secrets.get(&from.name).await?.data.unwrap_or_default();
                value =
                    data.get(&from.key).map(|bytes| String::from_utf8_lossy(&bytes.0).into_owned());
            }
            command.envs(value.map(|value| (&variable.name, value)));
        }
        write_exec(&dir.join("exec"), &command, &paths);
        let log = self.with(|state| log_path(&state.dir, &namespace, &pod.name_any()));
        let log = || {
            File::options()
                .create(true)
                .append(true)
                .open(&log)
                .expect("the test directory is writable")
        };
        command.stdin(Stdio::null()).stdout(log()).stderr(log());
        Ok(command)
    }
}

/// A script that runs the program of a command with other arguments, and with the same variables and paths.
fn write_exec(file: &Path, command: &Command, paths: &[(&str, PathBuf)]) {
    let mut script = "#!/bin/bash\n".to_owned();
    for (from, to) in paths {
        script +=
            &format!("from='={from}' to='={}'; set -- \"${{@/\"$from\"/$to}}\"\n", to.display());
    }
    script += "exec env --ignore-environment";
    for (name, value) in command.get_envs() {
        script += &format!(" '{}={}'", name.display(), value.unwrap_or_default().display());
    }
    script += &format!(" '{}' \"$@\"\n", command.get_program().display());
    fs::write(file, script).expect("the test directory is writable");
    fs::set_permissions(file, fs::Permissions::from_mode(0o755)).expect("the file is accessible");
}
