//! The settings of a backup's Pod that its restore needs too, in order to reach the store.
//!
//! A variable such as `AWS_WEB_IDENTITY_TOKEN_FILE` names a file, so the mounts belong to the
//! variables. Only the init container of the restore gets them.

use crd::PodTemplate;
use k8s_openapi::api::core::v1::{Container, PodSpec, Volume, VolumeMount};

/// Adds the volumes of a backup's `template` to the Pod of a member. `own` are the volumes that the
/// operator has mounted into `container` for the store.
pub(super) fn add_volumes(
    pod: &mut PodSpec,
    container: &mut Container,
    mut own: Vec<Volume>,
    template: &PodTemplate,
) {
    let volumes = template.volumes.iter().filter(|volume| volume.name != "scratch");
    for (number, volume) in volumes.enumerate() {
        let mut name = volume.name.clone();
        // As in the Pod of the backup, a volume replaces the operator's of the same name.
        let replaced = own.iter().position(|existing| existing.name == name);
        let replaced = replaced.map(|at| own.remove(at));
        let mounts = template.volume_mounts.iter();
        let mounts: Vec<_> = mounts.filter(|mount| mount.name == volume.name).collect();
        if replaced.is_none() {
            if mounts.is_empty() {
                continue;
            }
            // The member may have another volume of this name.
            name = format!("quorate-backup-{number}");
        }
        let all = container.volume_mounts.get_or_insert_default();
        for mount in mounts {
            all.retain(|existing| existing.mount_path != mount.mount_path);
            all.push(VolumeMount { name: name.clone(), ..mount.clone() });
        }
        pod.volumes.get_or_insert_default().push(Volume { name, ..volume.clone() });
    }
    pod.volumes.get_or_insert_default().extend(own);
    if template.automount_service_account_token == Some(true) {
        pod.automount_service_account_token = Some(true);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::backup::{Restore, add_restore};
    use crate::{HostTemplate, PodUser, Settings};

    fn parse<T: serde::de::DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn a_restore_gets_the_volumes_of_its_backup_next_to_those_of_the_member() {
        let mount = |name, path| json!({"name": name, "mountPath": path});
        let volume =
            |name, claim| json!({"name": name, "persistentVolumeClaim": {"claimName": claim}});
        let member = json!({"name": "quorate", "volumeMounts": [mount("token", "/token"), mount("data", "/data")]});
        let mut pod = parse(json!({"spec": {"containers": [member],
            "volumes": [volume("token", "of-member"), volume("data", "data")]}}));
        let restore = Restore {
            store: parse(
                json!({"s3": {"bucket": "b", "endpoint": "store:9000", "caSecretName": "ca"}}),
            ),
            key: String::new(),
            sha256: String::new(),
            pod_template: parse(json!({
                "volumes": [volume("token", "of-backup"), volume("scratch", "large"),
                    volume("store-ca", "own-ca"), volume("of-sidecar", "unused")],
                "volumeMounts": [mount("token", "/token"), mount("scratch", "/tmp")],
                "dnsConfig": {"searches": ["stores.example"]},
            })),
            service_account_name: None,
        };
        let settings = Settings {
            image_repository: String::new(),
            member_host: HostTemplate::parse("{loopback}").unwrap(),
            operator_namespace: String::new(),
            operator_labels: Default::default(),
            migration_hosts: Vec::new(),
            cluster_domain: "cluster.local".to_owned(),
            pod_user: PodUser::default(),
        };
        let spec = parse(json!({"version": "0.1.0", "storage": {"size": "1Gi"}}));
        let cluster = crd::QuorateCluster::new("a", spec);
        add_restore(&mut pod, &cluster, &Default::default(), &restore, &settings);

        let spec = &json!(pod)["spec"];
        let init = &spec["initContainers"][0];
        let volumes = spec["volumes"].as_array().unwrap();
        let mounted = init["volumeMounts"].as_array().unwrap().iter().map(|mount| {
            let volume = volumes.iter().find(|volume| volume["name"] == mount["name"]).unwrap();
            json!([mount["mountPath"], volume["persistentVolumeClaim"]["claimName"]])
        });
        assert_eq!(
            mounted.collect::<Value>(),
            json!([["/data", "data"], ["/etc/quorate/store", "own-ca"], ["/token", "of-backup"]])
        );
        assert_eq!((volumes.len(), &spec["containers"][0]), (4, &member));
        assert_eq!(spec["dnsConfig"], json!({"searches": ["stores.example"]}));
        assert!(init["args"].to_string().contains("--store-endpoint=https://store:9000"));
    }
}
