// The kinds of Kubernetes objects that mesh reads, their API versions, and the handling of all other kinds.

import Workloads

package enum ManifestKind: String, Sendable, CaseIterable {
    case pod = "Pod"
    case deployment = "Deployment"
    case replicaSet = "ReplicaSet"
    case replicationController = "ReplicationController"
    case statefulSet = "StatefulSet"
    case daemonSet = "DaemonSet"
    case job = "Job"
    case cronJob = "CronJob"
    case service = "Service"
    case ingress = "Ingress"
    case configMap = "ConfigMap"
    case secret = "Secret"
    case persistentVolumeClaim = "PersistentVolumeClaim"
    case serviceAccount = "ServiceAccount"
    case namespace = "Namespace"
    case networkPolicy = "NetworkPolicy"
    case podDisruptionBudget = "PodDisruptionBudget"
    case horizontalPodAutoscaler = "HorizontalPodAutoscaler"

    /// Whether objects of this kind run Pods.
    package var isWorkload: Bool {
        switch self {
        case .pod, .deployment, .replicaSet, .replicationController, .statefulSet, .daemonSet, .job, .cronJob:
            true
        default: false
        }
    }

    enum VersionSupport: Equatable {
        case current
        /// The object has an earlier API version, which mesh reads as the version `current`.
        case earlier(current: String)
        case unknown(current: String)
    }

    func support(of version: String) -> VersionSupport {
        let versions = self.versions
        if version == versions[0] { return .current }
        return versions.contains(version) ? .earlier(current: versions[0]) : .unknown(current: versions[0])
    }

    /// The supported API versions, starting with the current one.
    package var versions: [String] {
        switch self {
        case .pod, .replicationController, .service, .configMap, .secret, .persistentVolumeClaim,
            .serviceAccount,
            .namespace:
            ["v1"]
        case .deployment: ["apps/v1", "apps/v1beta2", "apps/v1beta1", "extensions/v1beta1"]
        case .replicaSet, .daemonSet: ["apps/v1", "apps/v1beta2", "extensions/v1beta1"]
        case .statefulSet: ["apps/v1", "apps/v1beta2", "apps/v1beta1"]
        case .job: ["batch/v1"]
        case .cronJob: ["batch/v1", "batch/v1beta1", "batch/v2alpha1"]
        case .ingress: ["networking.k8s.io/v1"]
        case .networkPolicy: ["networking.k8s.io/v1", "extensions/v1beta1"]
        case .podDisruptionBudget: ["policy/v1", "policy/v1beta1"]
        case .horizontalPodAutoscaler:
            ["autoscaling/v2", "autoscaling/v1", "autoscaling/v2beta2", "autoscaling/v2beta1"]
        }
    }

    // MARK: Unsupported kinds

    /// The kinds that matter only to a Kubernetes cluster, and have no effect in mesh.
    package static let idle: [String] = [
        "ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding", "StorageClass", "PriorityClass",
        "RuntimeClass",
        "PersistentVolume", "PodSecurityPolicy", "LimitRange", "ResourceQuota", "Event", "Lease",
        "IngressClass",
        "ValidatingWebhookConfiguration", "MutatingWebhookConfiguration", "APIService", "CSIDriver",
    ]

    /// The monitoring kinds of common operators, which the programs don't need in order to run.
    package static let watching: [String] = ["ServiceMonitor", "PodMonitor", "PrometheusRule", "Probe"]

    /// Returns how mesh handles an object whose kind isn't a `ManifestKind`.
    static func handling(ofUnsupportedKind kind: String, apiVersion version: String) -> ComposeKey.Handling {
        let isOwn = !version.contains(".") || version.contains(".k8s.io/")
        if isOwn, idle.contains(kind) { return .withoutEffect(.notes) }
        if watching.contains(kind) {
            return .otherwise("its operator isn't available; use mesh metrics for connection metrics")
        }
        switch kind {
        case "Kustomization":
            return .refused(
                "a Kustomization must be rendered first", fix: "apply the output of kubectl kustomize")
        case "CustomResourceDefinition":
            return .refused("there is no API server to register custom kinds with", fix: "remove it")
        case "Endpoints", "EndpointSlice":
            return .refused(
                "a Service can route only to workloads, not to addresses",
                fix: "remove it, and configure the address in the programs that use it")
        default: break
        }
        let known = allCases.map(\.rawValue)
        if isOwn, let near = SpellingSuggestion.closestMatch(to: kind, in: known) {
            return .refused("unknown kind \(kind)", fix: "did you mean \(near)?")
        }
        return .refused(
            isOwn
                ? "unsupported kind \(kind)"
                : "\(kind) is a custom resource of \(version.prefix { $0 != "/" }), whose operator "
                    + "isn't available",
            fix:
                "replace it with the objects that its operator would create, such as a "
                + "Deployment and a Secret"
        )
    }
}
