// Applies HorizontalPodAutoscalers, which set autoscaling, and PodDisruptionBudgets, which set how many instances stay ready
// during an update or move.

import Primitives
import Workloads

struct AutoscalerAndBudgetConverter {
    private(set) var findings: [ComposeFinding] = []
    private let objects: ManifestObjects
    private let callees: [KubernetesServiceConverter.BackendWorkload]

    init(
        _ workloads: inout [ComposeWorkload], _ callees: [KubernetesServiceConverter.BackendWorkload],
        _ objects: ManifestObjects
    ) {
        self.objects = objects
        self.callees = callees
        for object in objects.objects(ofKind: .horizontalPodAutoscaler) {
            withErrorsAsFindings(for: object) { (own) throws(FileLineDiagnostic) in
                try own.applyAutoscaler(&workloads, by: object)
            }
        }
        for object in objects.objects(ofKind: .podDisruptionBudget) {
            withErrorsAsFindings(for: object) { (own) throws(FileLineDiagnostic) in
                try own.applyDisruptionBudget(&workloads, by: object)
            }
        }
    }

    private mutating func withErrorsAsFindings(
        for object: ManifestObject,
        _ body: (inout AutoscalerAndBudgetConverter) throws(FileLineDiagnostic) -> Void
    ) {
        do throws(FileLineDiagnostic) { try body(&self) } catch {
            findings.append(
                ComposeFinding(
                    file: error.file ?? object.value.source.path, line: error.line, key: object.title,
                    fate: .refused(error.error.what, fix: error.error.fix)))
        }
    }

    private mutating func addFinding(
        _ object: ManifestObject, _ key: String, _ value: ComposeValue?, _ how: String
    ) {
        findings.append(
            ComposeFinding(
                file: object.value.source.path, line: value?.line ?? object.line,
                key: "\(object.title).\(key)",
                fate: .otherwise(how)))
    }

    // MARK: Autoscaling

    private mutating func applyAutoscaler(
        _ workloads: inout [ComposeWorkload], by object: ManifestObject
    ) throws(FileLineDiagnostic) {
        let reference = object.spec?["scaleTargetRef"]
        let kind = reference?["kind"]?.text ?? ""
        let name = reference?["name"]?.text ?? ""
        let target = callees.first {
            $0.object.kind.rawValue == kind && $0.object.name == name
                && $0.object.namespace == object.namespace
        }
        guard let target else {
            return addFinding(
                object, "scaleTargetRef", reference,
                "these files have no \(kind.isEmpty ? "object" : kind) \(name) in \(object.namespace), so "
                    + "the autoscaler has no effect"
            )
        }
        guard [.deployment, .replicaSet, .replicationController].contains(target.object.kind) else {
            return addFinding(
                object, "scaleTargetRef", reference,
                "a \(kind) isn't autoscaled, because each instance has its own name and data"
            )
        }
        guard let index = workloads.firstIndex(where: { $0.configuration.workload == target.member.name })
        else {
            return
        }
        var range = AutoscalingRange()
        range.least = UInt64(try object.spec?["minReplicas"]?.requireNonNegativeInteger("minReplicas") ?? 1)
        range.most = UInt64(try object.spec?["maxReplicas"]?.requireNonNegativeInteger("maxReplicas") ?? 0)
        guard range.least >= 1, range.least <= range.most, range.most <= Limits.instancesMaximum else {
            throw (object.spec?["maxReplicas"] ?? object.value).errorAtLocation(
                "invalid range of \(range.least) to \(range.most) instances",
                fix: "set minReplicas to at least 1, and maxReplicas to at most \(Limits.instancesMaximum)")
        }
        try readBehavior(object, &range)
        try readMetrics(object, &range)
        var placement = workloads[index].configuration.placement
        guard placement.count != .number(0) else {
            return addFinding(
                object, "scaleTargetRef", reference, "\(kind) \(name) has 0 replicas, so it isn't autoscaled")
        }
        guard range.processor != nil || range.memory != nil else {
            return addFinding(
                object, "metrics", object.spec?["metrics"],
                "no supported metric is listed, so the number of instances is fixed")
        }
        placement.count = .number(range.least)
        placement.range = range
        if placement.autoscalingError != nil {
            return addFinding(
                object, "metrics", object.spec?["metrics"],
                "the number of instances is fixed, because no container of \(kind) \(name) has "
                    + "resources.requests"
            )
        }
        workloads[index].configuration.placement = placement
        if let replicas = target.object.spec?["replicas"] {
            addFinding(target.object, "replicas", replicas, "\(object.title) sets the number of instances")
        }
    }

    private mutating func readMetrics(_ object: ManifestObject, _ range: inout AutoscalingRange)
        throws(FileLineDiagnostic)
    {
        if let share = object.spec?["targetCPUUtilizationPercentage"] {
            range.processor = .share(
                try AutoscalerAndBudgetConverter.utilizationPercent(share, "targetCPUUtilizationPercentage"))
        }
        let metrics = object.spec?["metrics"]
        if metrics == nil, range.processor == nil { range.processor = .share(80) }
        for metric in metrics?.items ?? [] {
            let type = metric["type"]?.text ?? ""
            let measure = type == "ContainerResource" ? metric["containerResource"] : metric["resource"]
            let name = measure?["name"]?.text ?? ""
            guard ["Resource", "ContainerResource"].contains(type), let measure,
                ["cpu", "memory"].contains(name)
            else {
                let what = metric["pods"] ?? metric["object"] ?? metric["external"]
                let own = (what?["metric"]?["name"] ?? what?["metricName"])?.text ?? name
                addFinding(
                    object, "metrics", metric,
                    "the metric \(own.isEmpty ? type : own) isn't supported, and is ignored for scaling"
                )
                continue
            }
            if type == "ContainerResource" {
                addFinding(object, "metrics", metric, "all containers of the Pod are measured together")
            }
            let aim = try AutoscalerAndBudgetConverter.metricTarget(measure, name)
            if name == "cpu" { range.processor = aim } else { range.memory = aim }
        }
    }

    private static func metricTarget(_ measure: ComposeValue, _ name: String) throws(FileLineDiagnostic)
        -> AutoscalingRange.UsageTarget
    {
        // Also accept the fields of earlier API versions, which aren't nested under `target`.
        if let share = measure["target"]?["averageUtilization"] ?? measure["targetAverageUtilization"] {
            return .share(try self.utilizationPercent(share, "averageUtilization"))
        }
        guard let amount = measure["target"]?["averageValue"] ?? measure["targetAverageValue"] else {
            throw measure.errorAtLocation(
                "the metric \(name) has no target",
                fix: "add target: {type: Utilization, averageUtilization: 70}")
        }
        let number = try amount.requireQuantity("averageValue") * (name == "cpu" ? 1_000 : 1)
        guard number >= 1, number <= 0x1p60 else {
            throw amount.errorAtLocation(
                "averageValue \(amount.text ?? "") is out of range", fix: "use a value such as 500m or 512Mi")
        }
        return .each(UInt64(number.rounded()))
    }

    private static func utilizationPercent(_ value: ComposeValue, _ key: String) throws(FileLineDiagnostic)
        -> UInt64
    {
        let share = UInt64(try value.requireNonNegativeInteger(key))
        guard (1...Limits.rangeShareMaximum).contains(share) else {
            throw value.errorAtLocation(
                "\(key): \(share) is not a valid percentage of the request", fix: "use a value such as 70")
        }
        return share
    }

    private mutating func readBehavior(_ object: ManifestObject, _ range: inout AutoscalingRange)
        throws(FileLineDiagnostic)
    {
        func stabilizationWindow(
            _ key: String, _ usual: MonotonicTime.Duration?
        ) throws(FileLineDiagnostic) -> MonotonicTime.Duration? {
            let rules = object.spec?["behavior"]?[key]
            if rules?["selectPolicy"]?.text == "Disabled" { return nil }
            guard let window = rules?["stabilizationWindowSeconds"] else { return usual }
            let seconds = try window.requireNonNegativeInteger("stabilizationWindowSeconds")
            guard seconds <= Int(Limits.scaleDurationMaximum.milliseconds / 1_000) else {
                throw window.errorAtLocation(
                    "a stabilization window of \(seconds) s is too long", fix: "use at most 3600")
            }
            return .seconds(UInt64(seconds))
        }
        range.upAfter = try stabilizationWindow("scaleUp", range.upAfter)
        range.downAfter = try stabilizationWindow("scaleDown", range.downAfter)
    }

    // MARK: Disruption budgets

    private mutating func applyDisruptionBudget(
        _ workloads: inout [ComposeWorkload], by object: ManifestObject
    ) throws(FileLineDiagnostic) {
        guard let wanted = object.spec?["selector"] else {
            return addFinding(object, "selector", nil, "has no effect, because it selects no workloads")
        }
        let selector = try LabelSelector(wanted)
        let names = callees.filter {
            $0.object.namespace == object.namespace && selector.matches($0.member.labels)
        }.map(\.member.name)
        guard !names.isEmpty else {
            return addFinding(
                object, "selector", wanted,
                "has no effect, because no workload in these files has \(selector.displayText)")
        }
        let least = object.spec?["minAvailable"]
        let missing = object.spec?["maxUnavailable"]
        if let least, missing != nil {
            throw least.errorAtLocation(
                "minAvailable and maxUnavailable are both set", fix: "keep one of them")
        }
        guard let value = least ?? missing else {
            throw object.value.errorAtLocation(
                "the budget has neither minAvailable nor maxUnavailable", fix: "add maxUnavailable: 1")
        }
        let text = try value.requireString(least == nil ? "maxUnavailable" : "minAvailable")
        var budget = AvailabilityBudget(
            try value.withSourceLocation { () throws(ConfigurationError) in
                try AvailabilityBudget.parseAmount(text)
            })
        budget.isMissing = least == nil
        if names.count > 1 { budget.group = object.name }
        for index in workloads.indices where names.contains(workloads[index].configuration.workload) {
            let placement = workloads[index].configuration.placement
            if placement.count == .eachHost || workloads[index].configuration.schedule.isSet { continue }
            guard placement.budget == nil else {
                addFinding(
                    object, "selector", wanted,
                    "\(workloads[index].configuration.workload) uses the first budget that selects it")
                continue
            }
            workloads[index].configuration.placement.budget = budget
        }
    }
}

// MARK: - Fields

extension ManifestField {
    static let autoscaler: [ManifestField] = {
        let target = makeFields("type", "averageUtilization", "averageValue", "value")
        let measure =
            makeFields("name", "container", "targetAverageUtilization", "targetAverageValue") + [
                ManifestField("target", .asWritten, "", .fields(target))
            ]
        let others = ["pods", "object", "external"].map {
            ManifestField($0, .otherwise("this metric isn't supported, and is ignored for scaling"))
        }
        let rules: [ManifestField] = [
            ManifestField(
                "stabilizationWindowSeconds", .asWritten,
                "defaults to 300 for `scaleDown`, otherwise 0"),
            ManifestField("selectPolicy", .asWritten, "only `Disabled` has an effect"),
            ManifestField(
                "policies",
                .otherwise(
                    "each step at most doubles the instances or adds four; scaling down isn't limited")),
            ManifestField("tolerance", .otherwise("always 10%")),
        ]
        return [
            ManifestField(
                "scaleTargetRef", .asWritten, "", .fields(makeFields("apiVersion", "kind", "name"))),
            ManifestField("minReplicas"), ManifestField("maxReplicas"),
            ManifestField(
                "metrics", .asWritten,
                "`cpu` and `memory`, relative to `resources.requests` or as an absolute value",
                .fields(
                    makeFields("type") + [
                        ManifestField("resource", .asWritten, "", .fields(measure)),
                        ManifestField(
                            "containerResource",
                            .otherwise("all containers of the Pod are measured together"), "",
                            .fields(measure)),
                    ] + others)),
            ManifestField("targetCPUUtilizationPercentage"),
            ManifestField(
                "behavior", .asWritten, "",
                .fields([
                    ManifestField("scaleUp", .asWritten, "", .fields(rules)),
                    ManifestField("scaleDown", .asWritten, "", .fields(rules)),
                ])),
        ]
    }()

    static let disruptionBudget: [ManifestField] = [
        ManifestField(
            "selector", .asWritten, "matches the labels of all objects in the files",
            .fields(makeFields("matchLabels", "matchExpressions"))),
        ManifestField("minAvailable"), ManifestField("maxUnavailable"),
        ManifestField(
            "unhealthyPodEvictionPolicy", .otherwise("an instance that isn't ready may always be moved")),
    ]
}
