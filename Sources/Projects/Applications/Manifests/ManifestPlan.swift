// Converts the objects of manifests to workloads, and reports how each of their fields is handled.

import Identity
import Primitives
import Workloads

package struct ManifestPlan {
    package let objects: ManifestObjects
    /// The workloads of all objects that weren't rejected.
    package private(set) var workloads: [ComposeWorkload] = []
    /// The findings about the objects' fields, sorted by file and line.
    package private(set) var findings: [ComposeFinding] = []
    /// A Caddyfile equivalent to the Ingress rules, or empty if there are none.
    package private(set) var caddyfile = ""

    /// The files that make up the workloads' volumes.
    package private(set) var files: [ManifestDefinedFile] = []

    /// A function that chooses a free host port from the given range for a workload's published port. The published port normally
    /// keeps that host port in later deployments.
    package typealias FreePort = (WorkloadName, PortPublication, ClosedRange<UInt16>) -> UInt16?

    private var names: Set<WorkloadName> = []
    private var callees: [KubernetesServiceConverter.BackendWorkload] = []

    /// - Parameters:
    ///   - documents: the YAML documents of all files, in order.
    ///   - relay: the command, with its leading arguments, of the program that forwards connections.
    package init(
        _ documents: [ComposeValue], namespace: String = "default",
        relay: [String] = ["mesh", "state-relay"], freePort: FreePort
    ) {
        objects = ManifestObjects(documents, namespace: namespace)
        findings = objects.findings
        for object in objects.all where !object.kind.isWorkload { validateNonWorkloadObject(object) }
        for object in objects.all where object.kind.isWorkload { addWorkloads(object) }
        let instances = AutoscalerAndBudgetConverter(&workloads, callees, objects)
        // If a more specific finding exists for a field's value, drop the default finding that the field is applied as written.
        let told = Set(instances.findings.map { "\($0.file):\($0.line) \($0.key)" })
        findings.removeAll { $0.fate == .asWritten && told.contains("\($0.file):\($0.line) \($0.key)") }
        findings += instances.findings
        applyServicesAndNetworkPolicies(freePort: freePort, relayCommand: relay)
        buildIngressCaddyfile()
        findings = findings.enumerated().sorted {
            ($0.element.file, $0.element.line, $0.offset) < ($1.element.file, $1.element.line, $1.offset)
        }.map(\.element)
    }

    // MARK: Objects other than workloads

    private mutating func validateNonWorkloadObject(_ object: ManifestObject) {
        addFinding(for: object, handling: object.kind.fate)
        if case .refused = object.kind.fate { return }
        inspectFields(of: object.value, allowedFields: object.kind.fields, at: object.title, in: object)
        guard object.kind == .configMap || object.kind == .secret else { return }
        recordingErrors(object) { () throws(FileLineDiagnostic) in _ = try ConfigMapAndSecretData.read(object)
        }
    }

    private mutating func addFinding(for object: ManifestObject, handling fate: ComposeKey.Handling) {
        findings.append(
            ComposeFinding(file: object.value.source.path, line: object.line, key: object.title, fate: fate))
    }

    private mutating func inspectFields(
        of value: ComposeValue, allowedFields fields: [ManifestField], at path: String,
        in object: ManifestObject
    ) {
        for entry in value.entries where !entry.value.isNull {
            let field = fields.first { $0.name == entry.key }
            let isFrame = ["apiVersion", "kind", "spec"].contains(entry.key)
            let key = isFrame ? path : "\(path).\(entry.key)"
            let fate =
                field?.fate
                ?? ManifestField.unknownFieldRejection(entry, among: fields, of: object.kind.fields)
            if !isFrame || field == nil {
                findings.append(
                    ComposeFinding(file: value.source.path, line: entry.line, key: key, fate: fate))
            }
            guard case .fields(let below)? = field?.content else { continue }
            for item in entry.value.items {
                inspectFields(of: item, allowedFields: below, at: key, in: object)
            }
        }
    }

    private mutating func recordingErrors(
        _ object: ManifestObject, _ body: () throws(FileLineDiagnostic) -> Void
    ) {
        do throws(FileLineDiagnostic) { try body() } catch {
            findings.append(
                ComposeFinding(
                    file: error.file ?? object.value.source.path, line: error.line, key: object.title,
                    fate: .refused(error.error.what, fix: error.error.fix)))
        }
    }

    // MARK: Workloads

    /// Returns the Pod indexes of a StatefulSet, or of an indexed Job or CronJob. Each of these Pods becomes a separate workload.
    /// Returns nil for other objects.
    private static func podOrdinals(_ object: ManifestObject) throws(FileLineDiagnostic) -> Range<Int>? {
        let key: String
        switch object.kind {
        case .statefulSet: key = "replicas"
        case .job, .cronJob:
            guard object.jobSpec?["completionMode"]?.text == "Indexed" else { return nil }
            key = "completions"
        default: return nil
        }
        let count = try object.jobSpec?[key]?.requireNonNegativeInteger(key) ?? 1
        guard count <= Limits.manifestOrdinalsMaximum else {
            throw (object.jobSpec?[key] ?? object.value).errorAtLocation(
                "\(key): \(count) would create too many workloads",
                fix: "use at most \(Limits.manifestOrdinalsMaximum)")
        }
        let first = try object.spec?["ordinals"]?["start"]?.requireNonNegativeInteger("start") ?? 0
        return first..<min(first, 1 << 30) + count
    }

    private mutating func addWorkloads(_ object: ManifestObject) {
        let found: Range<Int>?
        do throws(FileLineDiagnostic) { found = try ManifestPlan.podOrdinals(object) } catch {
            return addFinding(for: object, handling: .refused(error.error.what, fix: error.error.fix))
        }
        guard let ordinals = found else {
            return addWorkload(for: object, ordinal: nil, isFirstOfObject: true)
        }
        if ordinals.isEmpty {
            addFinding(
                for: object,
                handling: .otherwise("no workload is created, because the number of instances is 0"))
        }
        for ordinal in ordinals {
            addWorkload(for: object, ordinal: ordinal, isFirstOfObject: ordinal == ordinals.lowerBound)
        }
    }

    private mutating func addWorkload(
        for object: ManifestObject, ordinal: Int?, isFirstOfObject isFirst: Bool
    ) {
        let name: WorkloadName
        do throws(FileLineDiagnostic) {
            name = try self.reserveWorkloadName(for: object, ordinal: ordinal)
        } catch {
            return addFinding(for: object, handling: .refused(error.error.what, fix: error.error.fix))
        }
        var reader = PodReader(object, named: name, ordinal: ordinal, in: objects)
        if let ordinal, object.kind != .statefulSet {
            reader.variables.append("JOB_COMPLETION_INDEX=\(ordinal)")
        }
        reader.readKubernetesObject()
        let isRefused = reader.findings.contains(where: \.isRefusal)
        if isFirst {
            if !isRefused { addFinding(for: object, handling: .asWritten) }
            findings += reader.findings
        }
        guard !isRefused else { return }
        let isParallel: Bool = object.spec?["podManagementPolicy"]?.text == "Parallel"
        if let ordinal, !isFirst, object.kind == .statefulSet, !isParallel {
            let before = object.name + "-\(ordinal - 1)"
            if let before = try? WorkloadName(namespace: name.namespace, name: before) {
                reader.configuration.needs.append(
                    StartDependency(
                        workload: before, condition: reader.configuration.hasChecks ? .healthy : .started)
                )
            }
        }
        let member = NetworkPolicyWorkload(name: name, labels: object.podLabels, ports: reader.ports)
        callees.append(
            KubernetesServiceConverter.BackendWorkload(
                object: object, member: member,
                hostName: ordinal != nil ? name.name : object.pod?["spec"]?["hostname"]?.text,
                subdomain: object.spec?["serviceName"]?.text ?? object.pod?["spec"]?["subdomain"]?.text))
        workloads.append(reader.workload)
        if object.kind == .statefulSet, isParallel {
            workloads[workloads.count - 1].parallelSet = "\(name.namespace)/\(object.name)"
        }
        files += reader.files.filter { !files.contains($0) }
    }

    /// Returns and reserves the workload name for a Kubernetes object: the object's name, plus the Pod's index if there is one.
    /// If an earlier object has that name, the object's kind is added.
    private mutating func reserveWorkloadName(for object: ManifestObject, ordinal: Int?)
        throws(FileLineDiagnostic)
        -> WorkloadName
    {
        let suffix = ordinal.map { "-\($0)" } ?? ""
        let label = ProgramName.sanitized(object.name)
        func makeWorkloadName(_ label: String) throws(FileLineDiagnostic) -> WorkloadName {
            try object.value.withSourceLocation { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseWorkloadName(namespace: object.namespace, name: label + suffix)
            }
        }
        var name = try makeWorkloadName(label)
        if !names.insert(name).inserted {
            name = try makeWorkloadName("\(label)-\(object.kind.rawValue.lowercased())")
            guard names.insert(name).inserted else {
                throw object.value.errorAtLocation(
                    "another object is also named \(name.name)", fix: "rename one of them")
            }
        }
        if name.name != object.name + suffix {
            addFinding(for: object, handling: .otherwise("its workload is called \(name.name)"))
        }
        return name
    }

    // MARK: Connectivity between workloads

    private mutating func applyServicesAndNetworkPolicies(freePort: FreePort, relayCommand relay: [String]) {
        var services = KubernetesServiceConverter(callees, objects)
        defer { findings += services.findings }
        let policies: NetworkPolicies
        do throws(FileLineDiagnostic) { policies = try NetworkPolicies(objects) } catch {
            // Fail closed: deploy no workloads if the network policies can't be read.
            workloads = []
            findings.append(
                ComposeFinding(
                    file: error.file ?? "", line: error.line, key: "NetworkPolicy",
                    fate: .refused(error.error.what, fix: error.error.fix)))
            return
        }
        let published = services.publishedHostPorts(policies, freePort)
        workloads += services.relays.map { $0.makeRelayWorkload(relayCommand: relay) }
        let ingress = IngressConverter(services.routes, objects)
        findings += policies.findings + ingress.findings
        let members = services.callees.map(\.member)
        var refused: Set<WorkloadName> = []
        for index in workloads.indices {
            let name = workloads[index].configuration.workload
            guard let member = members.first(where: { $0.name == name }) else { continue }
            let (calls, egress) = policies.outboundRules(for: member, allWorkloads: members)
            workloads[index].configuration.calls = calls.filter { $0.target != name }
            workloads[index].ownCalls = calls.filter { $0.target == name }
            workloads[index].listNames = services.headlessServiceNames(selecting: name)
            workloads[index].configuration.egress = egress
            workloads[index].configuration.names += services.dnsNames(in: name.namespace)
            let (accepts, serves) = policies.inboundRules(for: member, allWorkloads: members)
            let isAny = serves.contains(.any)
            workloads[index].configuration.accepts = accepts
            workloads[index].configuration.serves = serves + (isAny ? member.targets.keys.sorted() : [])
            workloads[index].configuration.targets = member.targets.filter {
                isAny || serves.contains($0.key)
            }
            workloads[index].configuration.publish += published[name] ?? []
            workloads[index].configuration.placement.sites = ingress.sites[name] ?? []
            if services.publishesNotReadyAddresses(name) {
                workloads[index].configuration.removeReadinessChecks()
            }
            for relay in services.relays { relay.applyRelayAccessRules(to: &workloads[index].configuration) }
        }
        for workload in workloads {
            for contradiction in workload.configuration.contradictions() {
                refused.insert(workload.configuration.workload)
                findings.append(
                    ComposeFinding(
                        file: workload.file, line: workload.line, key: workload.service,
                        fate: .refused(contradiction.error.what, fix: contradiction.error.fix)))
            }
        }
        workloads.removeAll { refused.contains($0.configuration.workload) }
    }

    // MARK: Ingress routes

    /// Translates the routes of each Ingress for Caddy.
    private mutating func buildIngressCaddyfile() {
        var proxy = TraefikLabels()
        for object in objects.objects(ofKind: .ingress) {
            for rule in object.spec?["rules"]?.items ?? [] {
                let paths = rule["http"]?["paths"]?.items ?? []
                proxy.addRoutes(
                    paths.compactMap { path in
                        guard let service = path["backend"]?["service"], let name = service["name"]?.text
                        else { return nil }
                        let port =
                            service["port"]?["number"]?.text
                            ?? servicePortNumber(service["port"]?["name"]?.text, of: name, object)
                        let prefix = path["path"]?.text
                        return TraefikLabels.Route(
                            hosts: [rule["host"]?.text ?? ":80"], path: prefix == "/" ? nil : prefix,
                            target: "\(name):\(port)",
                            guards: IngressConverter.restrictsAccess(object) ? [object.title] : [])
                    })
            }
        }
        caddyfile = proxy.caddyfile
    }

    /// Returns the number of the port called `name` in a Kubernetes Service. Falls back on the Service's first port, and then on 80.
    private func servicePortNumber(_ name: String?, of service: String, _ object: ManifestObject) -> String {
        let ports = objects.object(.service, service, in: object.namespace)?.spec?["ports"]?.items ?? []
        return (ports.first { $0["name"]?.text == name } ?? ports.first)?["port"]?.text ?? "80"
    }
}
