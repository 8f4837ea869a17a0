// The fields of a Pod's spec, in the order in which they are read.

import Workloads

extension ManifestField {
    private static let shared = ComposeKey.Handling.refused(
        "a Pod can't share the host's network or processes",
        fix:
            "remove it, and use hostPort or a Service; the Pod can already reach the local network"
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
                            .otherwise("the program has the groups that its image gives its user")),
                        ManifestField("supplementalGroupsPolicy", .withoutEffect(.mounts)),
                        ManifestField("sysctls", .withoutEffect(.kernel)),
                    ])),
            ManifestField("restartPolicy") { (pod, value) throws(FileLineDiagnostic) in
                try pod.readRestartPolicy(value)
            },
            ManifestField("terminationGracePeriodSeconds") { (pod, value) throws(FileLineDiagnostic) in
                try pod.readTerminationGrace(value)
            },
            ManifestField("enableServiceLinks"),
            ManifestField(
                "nodeSelector", .asWritten, "host labels; `kubernetes.io/hostname` is the host's name"
            ) {
                (pod, value) throws(FileLineDiagnostic) in try pod.readNodeSelector(value)
            },
            ManifestField("nodeName") { (pod, value) throws(FileLineDiagnostic) in try pod.readNodeName(value)
            },
            ManifestField("affinity", .asWritten, "", .fields(affinity)),
            ManifestField("hostname") { (pod, value) throws(FileLineDiagnostic) in
                let text = try value.requireString("hostname")
                pod.configuration.image.hostName = try value.withSourceLocation {
                    () throws(ConfigurationError) in
                    try ConfigurationGrammar.parseHostName(text)
                }
            },
            ManifestField(
                "subdomain", .asWritten, "with `hostname`, `HOSTNAME.SUBDOMAIN` also resolves to the Pod"),
            ManifestField("hostAliases", .asWritten, "", .fields(makeFields("ip", "hostnames"))) {
                (pod, value) throws(FileLineDiagnostic) in try pod.readHostAliases(value)
            },
            ManifestField("volumes", .asWritten, "", .fields(volumes)) {
                (pod, value) throws(FileLineDiagnostic) in
                try pod.readVolumes(value)
            },
            ManifestField(
                "initContainers", .asWritten,
                "run in order, before `containers`; those with `restartPolicy: Always` keep running",
                .own(container)
            ) { (pod, value) throws(FileLineDiagnostic) in try pod.readInitContainers(value) },
            ManifestField(
                "containers", .asWritten,
                "multiple containers become `programs` of one workload: they share its network and sidecar, "
                    + "and see each other's processes",
                .own(container)
            ) {
                (pod, value) throws(FileLineDiagnostic) in try pod.readContainers(value)
            },
        ] + others

    /// The remaining Pod fields, most of which have no effect or are only validated.
    private static let others: [ManifestField] =
        [
            ManifestField("serviceAccountName", .otherwise("its identity is the workload's name")),
            ManifestField("serviceAccount", .otherwise("its identity is the workload's name")),
            ManifestField("automountServiceAccountToken", .withoutEffect(.notes)),
            ManifestField(
                "imagePullSecrets", .otherwise("the registry logins of docker, podman and skopeo are used")),
            ManifestField("hostNetwork") { (_, value) throws(FileLineDiagnostic) in
                try rejectHostNamespaceSharing(value)
            },
            ManifestField("hostPID") { (_, value) throws(FileLineDiagnostic) in
                try rejectHostNamespaceSharing(value)
            },
            ManifestField("hostIPC") { (_, value) throws(FileLineDiagnostic) in
                try rejectHostNamespaceSharing(value)
            },
            ManifestField("shareProcessNamespace") { (pod, value) throws(FileLineDiagnostic) in
                pod.configuration.hasInit = try value.requireBoolean("shareProcessNamespace")
            },
            ManifestField("os", .asWritten, "", .fields([ManifestField("name")])),
            ManifestField("activeDeadlineSeconds") { (pod, value) throws(FileLineDiagnostic) in
                try pod.readActiveDeadlineSeconds(value, isInPodSpec: true)
            },
            ManifestField("dnsPolicy", .withoutEffect(.networks)),
            ManifestField("dnsConfig", .withoutEffect(.networks)),
            ManifestField("setHostnameAsFQDN", .withoutEffect(.networks)),
            ManifestField("hostUsers", .withoutEffect(.kernel)),
            ManifestField("ephemeralContainers", .otherwise("use mesh exec to run programs in the Pod")),
        ]
        + makeFields(
            "tolerations", "topologySpreadConstraints", "priority", "priorityClassName", "preemptionPolicy",
            "overhead",
            "schedulerName", fate: .withoutEffect(.spreading))
        + makeFields(
            "runtimeClassName", "readinessGates", "schedulingGates", "resourceClaims", "resources",
            "hostnameOverride",
            fate: .withoutEffect(.notes))

    private static func rejectHostNamespaceSharing(_ value: ComposeValue) throws(FileLineDiagnostic) {
        guard try value.requireBoolean("it"), case .refused(let what, let fix) = shared else { return }
        throw value.errorAtLocation(what, fix: fix)
    }

    private static let affinity: [ManifestField] = [
        ManifestField(
            "nodeAffinity", .asWritten, "required terms that use `In` with one value, or `NotIn`",
            .fields([
                ManifestField("requiredDuringSchedulingIgnoredDuringExecution"),
                ManifestField("preferredDuringSchedulingIgnoredDuringExecution", .withoutEffect(.spreading)),
            ])
        ) { (pod, value) throws(FileLineDiagnostic) in try pod.readNodeAffinity(value) },
        ManifestField("podAffinity", .otherwise("hosts are chosen by their free capacity")),
        ManifestField(
            "podAntiAffinity",
            .otherwise("hosts are chosen by their free capacity, and instances may share one")),
    ]

    // MARK: Volumes

    private static let chosen =
        makeFields("items", "optional") + [
            ManifestField("defaultMode", .otherwise("all users in the container can read the files"))
        ]

    private static let volumes: [ManifestField] =
        [
            ManifestField("name"),
            ManifestField(
                "emptyDir", .asWritten,
                "stored on disk while the instance stays on its host with the same images, commands and "
                    + "variables; each `subPath` is a separate directory",
                .fields(makeFields("medium", "sizeLimit"))),
            ManifestField("hostPath", .asWritten, "", .fields(makeFields("path", "type"))),
            ManifestField(
                "persistentVolumeClaim", .asWritten,
                "a volume that mesh manages, initialized from the image's files at the mount path",
                .fields(makeFields("claimName", "readOnly"))),
            ManifestField("configMap", .asWritten, "read-only files", .fields(makeFields("name") + chosen)),
            ManifestField(
                "secret", .asWritten, "read-only files", .fields(makeFields("secretName") + chosen)),
            ManifestField("projected", .asWritten, "", .fields(makeFields("sources", "defaultMode"))),
            ManifestField("downwardAPI", .asWritten, "", .fields(makeFields("items", "defaultMode"))),
            ManifestField("ephemeral", .otherwise("treated as an emptyDir")),
            ManifestField(
                "image",
                .refused("image mounts aren't supported", fix: "copy what you need into a volume")
            ),
        ]
        + makeFields(
            "awsElasticBlockStore", "azureDisk", "azureFile", "cephfs", "cinder", "csi", "fc", "flexVolume",
            "flocker",
            "gcePersistentDisk", "gitRepo", "glusterfs", "iscsi", "nfs", "photonPersistentDisk",
            "portworxVolume", "quobyte",
            "rbd", "scaleIO", "storageos", "vsphereVolume",
            fate: .refused(
                "only the host can attach this type of volume",
                fix:
                    "mount it on the host and use hostPath: {path: /ITS/DIR}, or use persistentVolumeClaim "
                    + "for an empty volume"
            ))

    // MARK: Containers

    /// The fields that are valid in the `securityContext` of both a Pod and a container.
    private static let identity: [ManifestField] = [
        ManifestField("runAsUser") { (pod, value) throws(FileLineDiagnostic) in try pod.readUser(value) },
        ManifestField("runAsGroup") { (pod, value) throws(FileLineDiagnostic) in try pod.readGroup(value) },
        ManifestField("runAsNonRoot") { (pod, value) throws(FileLineDiagnostic) in
            try pod.readRunAsNonRoot(value)
        },
        ManifestField("seccompProfile", .withoutEffect(.kernel)),
        ManifestField("appArmorProfile", .withoutEffect(.kernel)),
        ManifestField("seLinuxOptions", .withoutEffect(.kernel)),
        ManifestField("seLinuxChangePolicy", .withoutEffect(.kernel)),
        ManifestField("windowsOptions", .withoutEffect(.kernel)),
    ]

    private static let rights: [ManifestField] =
        identity + [
            ManifestField("privileged") { (_, value) throws(FileLineDiagnostic) in
                if try value.requireBoolean("privileged") {
                    throw value.errorAtLocation(
                        "privileged mode isn't supported",
                        fix: "remove it, and list the required capabilities under capabilities")
                }
            },
            ManifestField("allowPrivilegeEscalation", .withoutEffect(.kernel)),
            ManifestField("readOnlyRootFilesystem") { (pod, value) throws(FileLineDiagnostic) in
                pod.configuration.image.isReadOnly = try value.requireBoolean("readOnlyRootFilesystem")
            },
            ManifestField(
                "capabilities", .asWritten, "",
                .fields([
                    ManifestField("drop") { (pod, value) throws(FileLineDiagnostic) in
                        try pod.configuration.readLinuxCapabilities(value, areDropped: true)
                    },
                    ManifestField("add") { (pod, value) throws(FileLineDiagnostic) in
                        try pod.configuration.readLinuxCapabilities(value, areDropped: false)
                    },
                ])),
            ManifestField("procMount", .withoutEffect(.kernel)),
        ]

    private static let source: [ManifestField] = [
        ManifestField("configMapKeyRef", .asWritten, "", .fields(makeFields("name", "key", "optional"))),
        ManifestField("secretKeyRef", .asWritten, "", .fields(makeFields("name", "key", "optional"))),
        ManifestField("fieldRef", .asWritten, "", .fields(makeFields("fieldPath", "apiVersion"))),
        ManifestField(
            "resourceFieldRef", .asWritten, "", .fields(makeFields("containerName", "resource", "divisor"))),
    ]

    private static let probe: [ManifestField] =
        [
            ManifestField("exec", .asWritten, "", .fields(makeFields("command"))),
            ManifestField(
                "httpGet", .asWritten, "",
                .fields(
                    makeFields("path", "port", "host") + [
                        ManifestField(
                            "scheme", .asWritten, "with `HTTPS`, only checks that the port is open"),
                        ManifestField("httpHeaders", .otherwise("the request is sent without these headers")),
                    ])),
            ManifestField("tcpSocket", .asWritten, "", .fields(makeFields("port", "host"))),
            ManifestField(
                "grpc", .otherwise("only checks that the port is open"), "",
                .fields(makeFields("port", "service"))),
            ManifestField("successThreshold", .otherwise("one success is enough")),
            ManifestField("terminationGracePeriodSeconds", .otherwise("the Pod's value applies")),
        ] + makeFields("periodSeconds", "timeoutSeconds", "failureThreshold", "initialDelaySeconds")

    static let container: [ManifestField] =
        [
            ManifestField("name"),
            ManifestField("image") { (pod, value) throws(FileLineDiagnostic) in try pod.readImage(value) },
            ManifestField(
                "imagePullPolicy", .asWritten,
                "by default, `mesh apply` pulls an image tagged `latest` again if it came from a registry"
            ) { (pod, value) throws(FileLineDiagnostic) in try pod.readImagePullPolicy(value) },
            ManifestField("securityContext", .asWritten, "", .fields(rights)),
            ManifestField(
                "resources", .asWritten, "",
                .fields([
                    ManifestField("requests", .asWritten, "the capacity that a host must have free"),
                    ManifestField(
                        "limits", .asWritten,
                        "a program that exceeds its memory limit is killed, and `mesh ps` reports it; "
                            + "several containers share the sum of their limits"
                    ),
                    ManifestField("claims", .withoutEffect(.notes)),
                ])
            ) { (pod, value) throws(FileLineDiagnostic) in try pod.readResources(value) },
            ManifestField(
                "ports", .asWritten,
                "`hostPort` is published; each instance is reachable only on its own host",
                .fields(
                    makeFields("containerPort", "name", "protocol", "hostPort", "hostIP"))
            ) { (pod, value) throws(FileLineDiagnostic) in try pod.readPorts(value) },
            ManifestField(
                "envFrom", .asWritten, "",
                .fields([
                    ManifestField("prefix"),
                    ManifestField("configMapRef", .asWritten, "", .fields(makeFields("name", "optional"))),
                    ManifestField("secretRef", .asWritten, "", .fields(makeFields("name", "optional"))),
                ])
            ) { (pod, value) throws(FileLineDiagnostic) in try pod.readEnvFrom(value) },
            ManifestField(
                "env", .asWritten, "`$(NAME)` expands to the value of an earlier variable",
                .fields(
                    makeFields("name", "value") + [
                        ManifestField("valueFrom", .asWritten, "", .fields(source))
                    ])
            ) { (pod, value) throws(FileLineDiagnostic) in try pod.readEnvironmentVariables(value) },
            ManifestField("command", .asWritten, "overrides the image's entrypoint") {
                (pod, value) throws(FileLineDiagnostic) in
                try pod.readCommand(value)
            },
            ManifestField("args") { (pod, value) throws(FileLineDiagnostic) in try pod.readArguments(value) },
            ManifestField("workingDir") { (pod, value) throws(FileLineDiagnostic) in
                pod.configuration.image.directory = try value.requireString("workingDir")
            },
            ManifestField(
                "volumeMounts", .asWritten, "",
                .fields(
                    makeFields("name", "mountPath", "readOnly", "subPath", "subPathExpr")
                        + [
                            ManifestField(
                                "mountPropagation", .asWritten,
                                "with `HostToContainer`, later host mounts appear in a writable `hostPath`; "
                                    + "none propagate back to the host"
                            )
                        ]
                        + makeFields("recursiveReadOnly", fate: .withoutEffect(.mounts)))
            ) { (pod, value) throws(FileLineDiagnostic) in try pod.readMounts(value) },
            ManifestField(
                "livenessProbe", .asWritten,
                "the program is restarted after `failureThreshold` consecutive failures", .fields(probe)
            ) { (pod, value) throws(FileLineDiagnostic) in try pod.readLiveness(value) },
            ManifestField(
                "readinessProbe", .asWritten,
                "Services route to the Pod only while the probe succeeds",
                .fields(probe)
            ) { (pod, value) throws(FileLineDiagnostic) in try pod.readReadiness(value) },
            ManifestField(
                "startupProbe", .asWritten, "the time that the program may take to start", .fields(probe)
            ) {
                (pod, value) throws(FileLineDiagnostic) in try pod.readStartupProbe(value)
            },
            ManifestField(
                "lifecycle", .asWritten, "",
                .fields([
                    ManifestField(
                        "preStop",
                        .otherwise("the hook isn't run; the program only receives its stop signal")),
                    ManifestField(
                        "postStart",
                        .refused(
                            "postStart hooks aren't supported",
                            fix: "run it before the program, with sh -c in command")),
                    ManifestField("stopSignal") { (pod, value) throws(FileLineDiagnostic) in
                        let text = try value.requireString("stopSignal")
                        pod.configuration.image.stopSignal = try value.withSourceLocation {
                            () throws(ConfigurationError) in
                            try ConfigurationGrammar.parseStopSignal(text)
                        }
                    },
                ])),
            ManifestField("restartPolicy", .asWritten, "`Always` for an init container that keeps running"),
            ManifestField(
                "restartPolicyRules",
                .otherwise("the container restarts after every exit, or according to the Pod's restartPolicy")
            ),
            ManifestField("resizePolicy", .withoutEffect(.limits)),
            ManifestField(
                "volumeDevices",
                .refused("host devices aren't supported in manifests", fix: "use volumeMounts")),
        ] + makeFields("stdin", "stdinOnce", "tty", fate: .withoutEffect(.terminals))
        + makeFields("terminationMessagePath", "terminationMessagePolicy", fate: .withoutEffect(.notes))
}
