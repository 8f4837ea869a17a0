// The fields of a Pod's spec, in the order in which they are read.

import Workloads

extension ManifestField {
    private static let shared = ComposeKey.Fate.refused(
        "a program has a network and processes of its own, and not the host's",
        fix:
            "take it out: hostPort and Services lead to it, and on the local network it reaches all that there is"
    )

    static let pod: [ManifestField] =
        [
            ManifestField(
                "securityContext", .asWritten, "a container's own setting overrides it",
                .fields(
                    identity + [
                        ManifestField(
                            "fsGroup",
                            .otherwise("a new volume has the same owner as its directory in the image")
                        ),
                        ManifestField("fsGroupChangePolicy", .withoutEffect(.mounts)),
                        ManifestField(
                            "supplementalGroups",
                            .otherwise("groups are those that the image has for its user")),
                        ManifestField("supplementalGroupsPolicy", .withoutEffect(.mounts)),
                        ManifestField("sysctls", .withoutEffect(.kernel)),
                    ])),
            ManifestField("restartPolicy") { (pod, value) throws(FileNote) in try pod.readRestart(value) },
            ManifestField("terminationGracePeriodSeconds") { (pod, value) throws(FileNote) in
                try pod.readTimeout(value)
            },
            ManifestField("enableServiceLinks"),
            ManifestField(
                "nodeSelector", .asWritten, "labels of hosts; `kubernetes.io/hostname` is a host's name"
            ) {
                (pod, value) throws(FileNote) in try pod.readSelector(value)
            },
            ManifestField("nodeName") { (pod, value) throws(FileNote) in try pod.readHostName(value) },
            ManifestField("affinity", .asWritten, "", .fields(affinity)),
            ManifestField("hostname") { (pod, value) throws(FileNote) in
                let text = try value.string("hostname")
                pod.configuration.image.hostName = try value.checked { () throws(ConfigurationError) in
                    try ConfigurationGrammar.hostName(text)
                }
            },
            ManifestField(
                "subdomain", .asWritten, "with `hostname`: `HOSTNAME.SUBDOMAIN` is another name of the Pod's"),
            ManifestField("hostAliases", .asWritten, "", .fields(all("ip", "hostnames"))) {
                (pod, value) throws(FileNote) in try pod.readAliases(value)
            },
            ManifestField("volumes", .asWritten, "", .fields(volumes)) { (pod, value) throws(FileNote) in
                try pod.readVolumes(value)
            },
            ManifestField(
                "initContainers", .asWritten,
                "one after the other, before `containers`; one with `restartPolicy: Always` goes on beside them",
                .own(container)
            ) { (pod, value) throws(FileNote) in try pod.readFirstContainers(value) },
            ManifestField(
                "containers", .asWritten,
                "several are `programs` of one workload: they share its network and sidecar, and see each other's processes",
                .own(container)
            ) {
                (pod, value) throws(FileNote) in try pod.readContainers(value)
            },
        ] + others

    /// Fields of a Pod that no function reads.
    private static let others: [ManifestField] =
        [
            ManifestField("serviceAccountName", .otherwise("its identity is the workload's name")),
            ManifestField("serviceAccount", .otherwise("its identity is the workload's name")),
            ManifestField("automountServiceAccountToken", .withoutEffect(.notes)),
            ManifestField(
                "imagePullSecrets", .otherwise("the logins of docker, podman and skopeo hold")),
            ManifestField("hostNetwork") { (_, value) throws(FileNote) in try refuseTrue(value) },
            ManifestField("hostPID") { (_, value) throws(FileNote) in try refuseTrue(value) },
            ManifestField("hostIPC") { (_, value) throws(FileNote) in try refuseTrue(value) },
            ManifestField("shareProcessNamespace") { (pod, value) throws(FileNote) in
                pod.configuration.hasInit = try value.flag("shareProcessNamespace")
            },
            ManifestField("os", .asWritten, "", .fields([ManifestField("name")])),
            ManifestField("activeDeadlineSeconds") { (pod, value) throws(FileNote) in
                try pod.readDeadline(value, isOfPod: true)
            },
            ManifestField("dnsPolicy", .withoutEffect(.networks)),
            ManifestField("dnsConfig", .withoutEffect(.networks)),
            ManifestField("setHostnameAsFQDN", .withoutEffect(.networks)),
            ManifestField("hostUsers", .withoutEffect(.kernel)),
            ManifestField("ephemeralContainers", .otherwise("mesh exec runs programs beside it")),
        ]
        + all(
            "tolerations", "topologySpreadConstraints", "priority", "priorityClassName", "preemptionPolicy",
            "overhead",
            "schedulerName", fate: .withoutEffect(.spreading))
        + all(
            "runtimeClassName", "readinessGates", "schedulingGates", "resourceClaims", "resources",
            "hostnameOverride",
            fate: .withoutEffect(.notes))

    private static func refuseTrue(_ value: ComposeValue) throws(FileNote) {
        guard try value.flag("it"), case .refused(let what, let fix) = shared else { return }
        throw value.note(what, fix: fix)
    }

    private static let affinity: [ManifestField] = [
        ManifestField(
            "nodeAffinity", .asWritten, "required terms with `In` with one value and by `NotIn`",
            .fields([
                ManifestField("requiredDuringSchedulingIgnoredDuringExecution"),
                ManifestField("preferredDuringSchedulingIgnoredDuringExecution", .withoutEffect(.spreading)),
            ])
        ) { (pod, value) throws(FileNote) in try pod.readNodeAffinity(value) },
        ManifestField("podAffinity", .otherwise("hosts are chosen by their free capacity")),
        ManifestField(
            "podAntiAffinity",
            .otherwise("hosts are chosen by their free capacity, and instances may share one")),
    ]

    // MARK: Volumes

    private static let chosen =
        all("items", "optional") + [
            ManifestField("defaultMode", .otherwise("anybody in the program may read the files"))
        ]

    private static let volumes: [ManifestField] =
        [
            ManifestField("name"),
            ManifestField(
                "emptyDir", .asWritten,
                "on the disk, for as long as the instance stays on its host with the same images, commands and variables; each `subPath` is a directory of its own",
                .fields(all("medium", "sizeLimit"))),
            ManifestField("hostPath", .asWritten, "", .fields(all("path", "type"))),
            ManifestField(
                "persistentVolumeClaim", .asWritten,
                "a volume that mesh keeps; it begins with what the image has in its place",
                .fields(all("claimName", "readOnly"))),
            ManifestField("configMap", .asWritten, "files that are only read", .fields(all("name") + chosen)),
            ManifestField(
                "secret", .asWritten, "files that are only read", .fields(all("secretName") + chosen)),
            ManifestField("projected", .asWritten, "", .fields(all("sources", "defaultMode"))),
            ManifestField("downwardAPI", .asWritten, "", .fields(all("items", "defaultMode"))),
            ManifestField("ephemeral", .otherwise("it is an emptyDir")),
            ManifestField(
                "image",
                .refused("an image can't be mounted in another one", fix: "copy what you need into a volume")
            ),
        ]
        + all(
            "awsElasticBlockStore", "azureDisk", "azureFile", "cephfs", "cinder", "csi", "fc", "flexVolume",
            "flocker",
            "gcePersistentDisk", "gitRepo", "glusterfs", "iscsi", "nfs", "photonPersistentDisk",
            "portworxVolume", "quobyte",
            "rbd", "scaleIO", "storageos", "vsphereVolume",
            fate: .refused(
                "only the host can attach such a disk",
                fix:
                    "mount it there, and write hostPath: {path: /ITS/DIR}; or persistentVolumeClaim for an empty volume"
            ))

    // MARK: Containers

    /// In either securityContext.
    private static let identity: [ManifestField] = [
        ManifestField("runAsUser") { (pod, value) throws(FileNote) in try pod.readUser(value) },
        ManifestField("runAsGroup") { (pod, value) throws(FileNote) in try pod.readGroup(value) },
        ManifestField("runAsNonRoot") { (pod, value) throws(FileNote) in try pod.readNonRoot(value) },
        ManifestField("seccompProfile", .withoutEffect(.kernel)),
        ManifestField("appArmorProfile", .withoutEffect(.kernel)),
        ManifestField("seLinuxOptions", .withoutEffect(.kernel)),
        ManifestField("seLinuxChangePolicy", .withoutEffect(.kernel)),
        ManifestField("windowsOptions", .withoutEffect(.kernel)),
    ]

    private static let rights: [ManifestField] =
        identity + [
            ManifestField("privileged") { (_, value) throws(FileNote) in
                if try value.flag("privileged") {
                    throw value.note(
                        "no program gets the host's own rights",
                        fix: "take it out, and name what it needs by capabilities")
                }
            },
            ManifestField("allowPrivilegeEscalation", .withoutEffect(.kernel)),
            ManifestField("readOnlyRootFilesystem") { (pod, value) throws(FileNote) in
                pod.configuration.image.isReadOnly = try value.flag("readOnlyRootFilesystem")
            },
            ManifestField(
                "capabilities", .asWritten, "",
                .fields([
                    ManifestField("drop") { (pod, value) throws(FileNote) in
                        try pod.configuration.readCapabilities(value, isTaken: true)
                    },
                    ManifestField("add") { (pod, value) throws(FileNote) in
                        try pod.configuration.readCapabilities(value, isTaken: false)
                    },
                ])),
            ManifestField("procMount", .withoutEffect(.kernel)),
        ]

    private static let source: [ManifestField] = [
        ManifestField("configMapKeyRef", .asWritten, "", .fields(all("name", "key", "optional"))),
        ManifestField("secretKeyRef", .asWritten, "", .fields(all("name", "key", "optional"))),
        ManifestField("fieldRef", .asWritten, "", .fields(all("fieldPath", "apiVersion"))),
        ManifestField(
            "resourceFieldRef", .asWritten, "", .fields(all("containerName", "resource", "divisor"))),
    ]

    private static let probe: [ManifestField] =
        [
            ManifestField("exec", .asWritten, "", .fields(all("command"))),
            ManifestField(
                "httpGet", .asWritten, "",
                .fields(
                    all("path", "port", "host") + [
                        ManifestField("scheme", .asWritten, "of `HTTPS`, an open port is enough"),
                        ManifestField("httpHeaders", .otherwise("the page is asked for without them")),
                    ])),
            ManifestField("tcpSocket", .asWritten, "", .fields(all("port", "host"))),
            ManifestField("grpc", .otherwise("an open port is enough"), "", .fields(all("port", "service"))),
            ManifestField("successThreshold", .otherwise("one success is enough")),
            ManifestField("terminationGracePeriodSeconds", .otherwise("the Pod's own holds")),
        ] + all("periodSeconds", "timeoutSeconds", "failureThreshold", "initialDelaySeconds")

    static let container: [ManifestField] =
        [
            ManifestField("name"),
            ManifestField("image") { (pod, value) throws(FileNote) in try pod.readImage(value) },
            ManifestField(
                "imagePullPolicy", .asWritten,
                "without it, `mesh apply` fetches an image of the tag `latest` again, where that came from a registry"
            ) { (pod, value) throws(FileNote) in try pod.readPulling(value) },
            ManifestField("securityContext", .asWritten, "", .fields(rights)),
            ManifestField(
                "resources", .asWritten, "",
                .fields([
                    ManifestField("requests", .asWritten, "the capacity that a host must have free"),
                    ManifestField(
                        "limits", .asWritten,
                        "a program that exceeds its memory is killed, and `mesh ps` says so; several containers share the sum of their limits"
                    ),
                    ManifestField("claims", .withoutEffect(.notes)),
                ])
            ) { (pod, value) throws(FileNote) in try pod.readResources(value) },
            ManifestField(
                "ports", .asWritten,
                "`hostPort` is published; each of several instances answers at its own host alone",
                .fields(
                    all("containerPort", "name", "protocol", "hostPort", "hostIP"))
            ) { (pod, value) throws(FileNote) in try pod.readPorts(value) },
            ManifestField(
                "envFrom", .asWritten, "",
                .fields([
                    ManifestField("prefix"),
                    ManifestField("configMapRef", .asWritten, "", .fields(all("name", "optional"))),
                    ManifestField("secretRef", .asWritten, "", .fields(all("name", "optional"))),
                ])
            ) { (pod, value) throws(FileNote) in try pod.readVariableSources(value) },
            ManifestField(
                "env", .asWritten, "`$(NAME)` becomes the value of a variable before it",
                .fields(all("name", "value") + [ManifestField("valueFrom", .asWritten, "", .fields(source))])
            ) { (pod, value) throws(FileNote) in try pod.readVariables(value) },
            ManifestField("command", .asWritten, "in place of the image's entrypoint") {
                (pod, value) throws(FileNote) in
                try pod.readCommand(value)
            },
            ManifestField("args") { (pod, value) throws(FileNote) in try pod.readArguments(value) },
            ManifestField("workingDir") { (pod, value) throws(FileNote) in
                pod.configuration.image.directory = try value.string("workingDir")
            },
            ManifestField(
                "volumeMounts", .asWritten, "",
                .fields(
                    all("name", "mountPath", "readOnly", "subPath", "subPathExpr")
                        + [
                            ManifestField(
                                "mountPropagation", .asWritten,
                                "`HostToContainer` shows later mounts in a writable `hostPath`; none go back to the host"
                            )
                        ]
                        + all("recursiveReadOnly", fate: .withoutEffect(.mounts)))
            ) { (pod, value) throws(FileNote) in try pod.readMounts(value) },
            ManifestField(
                "livenessProbe", .asWritten,
                "as many failures in a row as `failureThreshold` says restart the program", .fields(probe)
            ) { (pod, value) throws(FileNote) in try pod.readLiveness(value) },
            ManifestField(
                "readinessProbe", .asWritten,
                "until it succeeds, and while it fails, Services lead elsewhere or nowhere",
                .fields(probe)
            ) { (pod, value) throws(FileNote) in try pod.readReadiness(value) },
            ManifestField(
                "startupProbe", .asWritten, "the time that the program may take to start", .fields(probe)
            ) {
                (pod, value) throws(FileNote) in try pod.readStart(value)
            },
            ManifestField(
                "lifecycle", .asWritten, "",
                .fields([
                    ManifestField(
                        "preStop",
                        .otherwise("it isn't run, and the program is asked to end by its signal alone")),
                    ManifestField(
                        "postStart",
                        .refused(
                            "nothing is run in a program's files once it has begun",
                            fix: "run it before the program, by sh -c in command")),
                    ManifestField("stopSignal") { (pod, value) throws(FileNote) in
                        let text = try value.string("stopSignal")
                        pod.configuration.image.stopSignal = try value.checked {
                            () throws(ConfigurationError) in
                            try ConfigurationGrammar.stopSignal(text)
                        }
                    },
                ])),
            ManifestField("restartPolicy", .asWritten, "`Always` for an init container that goes on"),
            ManifestField(
                "restartPolicyRules",
                .otherwise("it starts again after each end, or by the Pod's restartPolicy")),
            ManifestField("resizePolicy", .withoutEffect(.limits)),
            ManifestField(
                "volumeDevices",
                .refused("a manifest can't name a device of the host", fix: "mount a volume's files")),
        ] + all("stdin", "stdinOnce", "tty", fate: .withoutEffect(.terminals))
        + all("terminationMessagePath", "terminationMessagePolicy", fate: .withoutEffect(.notes))
}
