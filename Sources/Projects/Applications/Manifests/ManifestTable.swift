// The table of fields for each kind of Kubernetes object, except the fields of a Pod's spec.

import Primitives
import Workloads

extension ManifestKind {
    /// The fields of this kind of object, in the order in which they are read.
    package var fields: [ManifestField] {
        switch self {
        case .pod: ManifestField.topLevelFields(specFields: ManifestField.pod)
        case .deployment:
            ManifestField.topLevelFields(specFields: ManifestField.deployment + ManifestField.template)
        case .replicaSet, .replicationController:
            ManifestField.topLevelFields(specFields: ManifestField.copies + ManifestField.template)
        case .statefulSet:
            ManifestField.topLevelFields(specFields: ManifestField.statefulSet + ManifestField.template)
        case .daemonSet:
            ManifestField.topLevelFields(specFields: ManifestField.daemonSet + ManifestField.template)
        case .job: ManifestField.topLevelFields(specFields: ManifestField.job + ManifestField.template)
        case .cronJob: ManifestField.topLevelFields(specFields: ManifestField.cronJob)
        case .service: ManifestField.topLevelFields(specFields: ManifestField.service)
        case .ingress: ManifestField.topLevelFields(specFields: ManifestField.ingress)
        case .configMap:
            ManifestField.topLevelFields(specFields: nil)
                + ManifestField.makeFields("data", "binaryData", "immutable")
        case .secret:
            ManifestField.topLevelFields(specFields: nil)
                + ManifestField.makeFields("data", "stringData", "immutable", "type")
        case .persistentVolumeClaim: ManifestField.topLevelFields(specFields: ManifestField.claim)
        case .serviceAccount:
            ManifestField.topLevelFields(specFields: nil)
                + ManifestField.makeFields(
                    "secrets", "imagePullSecrets", "automountServiceAccountToken",
                    fate: .withoutEffect(.notes))
        case .namespace:
            ManifestField.topLevelFields(specFields: [ManifestField("finalizers", .withoutEffect(.notes))])
        case .networkPolicy: ManifestField.topLevelFields(specFields: ManifestField.networkPolicy)
        case .podDisruptionBudget: ManifestField.topLevelFields(specFields: ManifestField.disruptionBudget)
        case .horizontalPodAutoscaler: ManifestField.topLevelFields(specFields: ManifestField.autoscaler)
        }
    }

    /// How mesh handles an object of this kind as a whole.
    var fate: ComposeKey.Handling {
        switch self {
        case .serviceAccount: .otherwise("a program's identity is its workload's name")
        default: .asWritten
        }
    }
}

extension ManifestField {
    /// Returns the top-level fields of an object.
    ///
    /// - Parameter spec: the fields of its `spec`, or nil if the kind has no `spec`.
    static func topLevelFields(specFields spec: [ManifestField]?) -> [ManifestField] {
        let frame = [
            ManifestField("apiVersion"), ManifestField("kind"),
            ManifestField("metadata", .asWritten, "", .fields(metadata)),
            ManifestField("status", .withoutEffect(.notes)),
        ]
        guard let spec else { return frame }
        return frame + [ManifestField("spec", .asWritten, "", spec.isEmpty ? .value : .fields(spec))]
    }

    static let metadata: [ManifestField] =
        [
            ManifestField("name"), ManifestField("namespace"),
            ManifestField("labels", .asWritten, "matched by selectors"),
            ManifestField("annotations", .withoutEffect(.notes)),
        ]
        + makeFields(
            "creationTimestamp", "deletionGracePeriodSeconds", "deletionTimestamp", "finalizers",
            "generateName",
            "generation", "managedFields", "ownerReferences", "resourceVersion", "selfLink", "uid",
            fate: .withoutEffect(.notes))

    static let template = [
        ManifestField(
            "template", .asWritten, "",
            .fields([
                ManifestField("metadata", .asWritten, "", .fields(metadata)),
                ManifestField("spec", .asWritten, "", .fields(pod)),
            ]))
    ]

    // MARK: Workloads

    private static let replicas = ManifestField("replicas") { (pod, value) throws(FileLineDiagnostic) in
        try pod.readReplicaCount(value)
    }
    private static let selector = ManifestField("selector") { (pod, value) throws(FileLineDiagnostic) in
        try pod.requireSelectorMatchesPodLabels(value)
    }
    private static let changes = makeFields(
        "minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds", "rollbackTo",
        fate: .withoutEffect(.updates))

    static let copies = [replicas, selector, ManifestField("minReadySeconds", .withoutEffect(.updates))]

    static let deployment =
        [
            replicas, selector,
            ManifestField(
                "strategy",
                .otherwise(
                    "Recreate makes the workload exclusive; otherwise mesh uses its own update strategy")),
            ManifestField("paused", .withoutEffect(.updates)),
        ] + changes

    static let statefulSet =
        [
            ManifestField(
                "replicas", .asWritten,
                "each replica is a workload with its own name, volumes and placement: `web-0`, `web-1`"),
            selector, ManifestField("serviceName", .asWritten, "`web-0.SERVICE` also resolves to `web-0`"),
            ManifestField(
                "podManagementPolicy", .asWritten,
                "each Pod waits for the previous one, unless set to `Parallel`"
            ),
            ManifestField(
                "volumeClaimTemplates", .asWritten, "a volume for each instance: `data-web-0`",
                .fields(
                    makeFields("apiVersion", "kind") + [
                        ManifestField("metadata", .asWritten, "", .fields(metadata)),
                        ManifestField("spec", .asWritten, "", .fields(claim)),
                        ManifestField("status", .withoutEffect(.notes)),
                    ])
            ) { (pod, value) throws(FileLineDiagnostic) in try pod.readVolumeClaimTemplates(value) },
            ManifestField("ordinals", .asWritten, "", .fields(makeFields("start"))),
            ManifestField("updateStrategy", .withoutEffect(.updates)),
            ManifestField(
                "persistentVolumeClaimRetentionPolicy", .otherwise("volumes stay until mesh volume remove")),
        ] + changes

    static let daemonSet = [selector, ManifestField("updateStrategy", .withoutEffect(.updates))] + changes

    static let job: [ManifestField] =
        [
            ManifestField("parallelism") { (pod, value) throws(FileLineDiagnostic) in
                try pod.readParallelism(value)
            },
            ManifestField("completions") { (pod, value) throws(FileLineDiagnostic) in
                try pod.readCompletions(value)
            },
            ManifestField("suspend") { (pod, value) throws(FileLineDiagnostic) in
                try pod.readSuspendField(value)
            },
            ManifestField(
                "backoffLimit", .asWritten,
                "per instance, with a backoff that doubles from 0.8 s; unlimited by default"
            ) {
                (pod, value) throws(FileLineDiagnostic) in try pod.readBackoffLimit(value)
            },
            ManifestField(
                "completionMode", .asWritten,
                "`Indexed`: one workload per index, which is passed in `JOB_COMPLETION_INDEX`"),
            ManifestField("activeDeadlineSeconds") { (pod, value) throws(FileLineDiagnostic) in
                try pod.readActiveDeadlineSeconds(value, isInPodSpec: false)
            },
            ManifestField(
                "ttlSecondsAfterFinished", .otherwise("the exit status and output remain until mesh rm")),
        ]
        + makeFields(
            "selector", "manualSelector", "podReplacementPolicy", "managedBy", fate: .withoutEffect(.notes))
        + makeFields(
            "backoffLimitPerIndex", "maxFailedIndexes", "podFailurePolicy", "successPolicy",
            fate: .otherwise("each program is retried until it succeeds or reaches backoffLimit"))

    static let cronJob: [ManifestField] =
        [
            ManifestField(
                "schedule", .asWritten, "the key `schedule` of [config.md](config.md)"
            ) {
                (pod, value) throws(FileLineDiagnostic) in try pod.readSchedule(value)
            },
            ManifestField("timeZone", .asWritten, "defaults to the host's time zone") {
                (pod, value) throws(FileLineDiagnostic) in
                let text = try value.requireString("timeZone")
                pod.configuration.schedule.zone = try value.withSourceLocation {
                    () throws(ConfigurationError) in
                    try ConfigurationGrammar.validateTimeZoneName(text)
                }
            },
            ManifestField(
                "startingDeadlineSeconds", .asWritten,
                "a run that was missed while the host was down starts late"
            ) { (pod, value) throws(FileLineDiagnostic) in
                let duration = MonotonicTime.Duration.seconds(
                    UInt64(try value.requireNonNegativeInteger("startingDeadlineSeconds")))
                pod.configuration.schedule.lateness = min(duration, Limits.healthDurationMaximum)
            },
            ManifestField("concurrencyPolicy") { (pod, value) throws(FileLineDiagnostic) in
                try pod.readConcurrencyPolicy(value)
            },
            ManifestField(
                "jobTemplate", .asWritten, "",
                .fields([
                    ManifestField("metadata", .asWritten, "", .fields(metadata)),
                    ManifestField("spec", .asWritten, "", .fields(job + template)),
                ])),
            ManifestField("suspend") { (pod, value) throws(FileLineDiagnostic) in
                try pod.readSuspendField(value)
            },
        ]
        + makeFields(
            "successfulJobsHistoryLimit", "failedJobsHistoryLimit",
            fate: .otherwise("the last exit status is retained, and output until the log is rotated out"))

    // MARK: Networks

    static let service: [ManifestField] =
        [
            ManifestField(
                "type", .asWritten,
                "`NodePort` and `LoadBalancer` publish host ports; `ExternalName` is an alias for an "
                    + "external host"
            ),
            ManifestField("selector", .asWritten, "connections are balanced across the selected workloads"),
            ManifestField(
                "ports", .asWritten, "",
                .fields(
                    makeFields("name", "port", "targetPort", "nodePort", "protocol") + [
                        ManifestField("appProtocol", .withoutEffect(.networks))
                    ])),
            ManifestField(
                "clusterIP", .asWritten,
                "`None`: the name resolves to the addresses of all ready Pods. An address has no effect"
            ),
            ManifestField("externalName"),
            ManifestField("loadBalancerSourceRanges", .asWritten, "the client networks that may connect"),
            ManifestField(
                "publishNotReadyAddresses", .asWritten,
                "the Service also routes to Pods that aren't ready"),
            ManifestField("sessionAffinity", .otherwise("each connection may go to a different instance")),
            ManifestField(
                "sessionAffinityConfig", .otherwise("each connection may go to a different instance")),
            ManifestField("externalIPs", .otherwise("published ports are open on all addresses of the host")),
        ]
        + makeFields(
            "clusterIPs", "ipFamilies", "ipFamilyPolicy", "internalTrafficPolicy", "externalTrafficPolicy",
            "allocateLoadBalancerNodePorts", "healthCheckNodePort", "loadBalancerClass", "loadBalancerIP",
            "trafficDistribution", fate: .withoutEffect(.networks))

    static let ingress: [ManifestField] = [
        ManifestField("rules", .asWritten, "each becomes a [site](../guides/https.md#ingress)"),
        ManifestField("defaultBackend", .asWritten, "serves all other names, over plain HTTP"),
        ManifestField("ingressClassName", .withoutEffect(.notes)),
        ManifestField(
            "tls", .asWritten,
            "uses the certificate in its Secret; without a Secret, mesh obtains a certificate"),
    ]

    private static let choice = makeFields("matchLabels", "matchExpressions")

    private static let peer: [ManifestField] = [
        ManifestField("podSelector", .asWritten, "", .fields(choice)),
        ManifestField("namespaceSelector", .asWritten, "", .fields(choice)),
        ManifestField(
            "ipBlock", .asWritten, "matches only addresses outside the mesh, never workloads",
            .fields(makeFields("cidr", "except"))),
    ]

    private static let openPorts = ManifestField(
        "ports", .asWritten, "", .fields(makeFields("port", "endPort", "protocol")))

    static let networkPolicy: [ManifestField] = [
        ManifestField(
            "podSelector", .asWritten, "matches the labels of all objects in the files", .fields(choice)),
        ManifestField("policyTypes"),
        ManifestField(
            "ingress", .asWritten, "becomes `accepts` of the selected workloads",
            .fields([ManifestField("from", .asWritten, "", .fields(peer)), openPorts])),
        ManifestField(
            "egress", .asWritten,
            "becomes `calls` and `egress` of the selected workloads; DNS is always allowed",
            .fields([ManifestField("to", .asWritten, "", .fields(peer)), openPorts])),
    ]

    // MARK: Volumes

    static let claim: [ManifestField] =
        [
            ManifestField("resources", .withoutEffect(.limits)),
            ManifestField(
                "accessModes", .otherwise("the volume is on one host, and all its users run there")),
        ]
        + makeFields(
            "storageClassName", "volumeName", "volumeMode", "selector", "dataSource", "dataSourceRef",
            "volumeAttributesClassName", fate: .withoutEffect(.notes))
}
