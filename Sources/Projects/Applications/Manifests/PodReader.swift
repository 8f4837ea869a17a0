// Converts a Pod to a workload. Extensions in adjacent files read its fields, driven by the `ManifestField` table.
//
// Theory of operation
//
//   Each row's parsing function is called in table order, so that volumes are known before they are mounted. That function
//   may report a finding, which replaces the table's default. A thrown error rejects that field, and the remaining fields
//   are still read. An object whose Pods have individual names, such as `cassandra-0`, is read once per Pod.

import Identity
import Primitives
import Workloads

package struct PodReader {
    /// A container port that the Pod declares, with its name.
    struct ContainerPort: Hashable {
        var name: String
        var port: ServicePort
    }

    let object: ManifestObject
    let objects: ManifestObjects
    /// The Pod's ordinal in a StatefulSet or indexed Job, or nil for other objects.
    let ordinal: Int?
    /// The name that the Pod sees as its own, which is its workload's name.
    let podName: String
    @Boxed package var workload: ComposeWorkload
    /// A program for each entry of the Pod's `containers`. Used if the Pod has more than one container, counting init containers.
    var programs: [WorkloadProgram] = []
    /// The programs for the Pod's init containers, in order.
    var firstPrograms: [WorkloadProgram] = []
    var files: [ManifestDefinedFile] = []
    var findings: [ComposeFinding] = []

    var volumes: [String: PodVolume] = [:]
    var ports: [ContainerPort] = []
    /// The environment variables, each as `NAME=value`, in order of definition.
    var variables: [String] = []
    var probes = KubernetesContainerProbes()
    /// The `runAsUser` of the Pod's or the container's `securityContext`.
    var user: String?
    var group: String?
    var mustNotBeRoot = false
    var resources: ComposeValue?
    /// The limits of each container that was read as a program, except init containers that exit before the others start.
    var containerLimits: [ResourceLimits] = []
    /// The line, key path and file of the field that is being read.
    private(set) var location = (line: 1, key: "", file: "")

    init(
        _ object: ManifestObject, named name: WorkloadName, ordinal: Int? = nil, in objects: ManifestObjects
    ) {
        self.object = object
        self.objects = objects
        self.ordinal = ordinal
        podName = name.name
        workload = ComposeWorkload(.init(key: object.title, line: object.line, value: object.value), name)
    }

    var configuration: WorkloadConfiguration {
        get { workload.configuration }
        set { workload.configuration = newValue }
    }

    var namespace: String { object.namespace }
    var isJob: Bool { object.kind == .job || object.kind == .cronJob }

    mutating func readKubernetesObject() {
        configuration.serves = [.any]
        configuration.restart = isJob ? .onFailure : .always
        workload.job.isDeclared = isJob
        // Allow overlapping runs, which is Kubernetes' default for a CronJob.
        if object.kind == .cronJob { configuration.schedule.overlap = .allow }
        if object.kind == .daemonSet { configuration.placement.count = .eachHost }
        configuration.placement.isExclusive =
            object.kind == .statefulSet || object.spec?["strategy"]?["type"]?.text == "Recreate"
        addServiceVariables()
        location = (object.line, object.title, object.value.source.path)
        readFields(of: object.value, allowedFields: object.kind.fields, at: object.title)
        applyCrossFieldPodSettings()
    }

    // MARK: Fields

    /// Reads the fields of `value` in table order, and reports unknown fields.
    ///
    /// - Parameter path: the key path of `value`, as shown in findings.
    mutating func readFields(of value: ComposeValue, allowedFields fields: [ManifestField], at path: String) {
        for entry in value.entries where !fields.contains(where: { $0.name == entry.key }) {
            findings.append(
                ComposeFinding(
                    file: value.source.path, line: entry.line, key: "\(path).\(entry.key)",
                    fate: ManifestField.unknownFieldRejection(entry, among: fields, of: object.kind.fields)))
        }
        for field in fields {
            // Skip null values, which Kubernetes treats as the default.
            guard let entry = value.entries.first(where: { $0.key == field.name }), !entry.value.isNull else {
                continue
            }
            let isFrame = ["spec", "template", "jobTemplate"].contains(field.name)
            let outer = location
            location = (entry.line, isFrame ? path : "\(path).\(field.name)", value.source.path)
            let isDone = readFieldAndShouldDescend(entry, as: field)
            if isDone, case .fields(let below) = field.content {
                let key = location.key
                for item in entry.value.items { readFields(of: item, allowedFields: below, at: key) }
            }
            location = outer
        }
    }

    /// Reads one field, and returns whether its nested fields should be read too.
    private mutating func readFieldAndShouldDescend(_ entry: ComposeValue.Entry, as field: ManifestField)
        -> Bool
    {
        let before = findings.count
        // Reject unrendered templates, except in a variable's `value`, which may hold a template for the program itself.
        if field.name != "value", let text = entry.value.text, text.contains("{{") {
            addFinding(ManifestStringParsing.unrendered)
            return false
        }
        if let reader = field.read {
            do throws(FileLineDiagnostic) { try reader(&self, entry.value) } catch {
                findings.append(
                    ComposeFinding(
                        file: error.file ?? location.file, line: error.line, key: location.key,
                        fate: .refused(error.error.what, fix: error.error.fix)))
                return false
            }
        }
        let key = location.key
        if key != object.title, !findings[before...].contains(where: { $0.key == key }) {
            addFinding(field.fate)
        }
        return switch field.fate {
        case .asWritten, .otherwise: true
        case .withoutEffect, .ignored, .refused: false
        }
    }

    /// Records how the current field is handled.
    mutating func addFinding(_ fate: ComposeKey.Handling, line: Int? = nil) {
        findings.append(
            ComposeFinding(file: location.file, line: line ?? location.line, key: location.key, fate: fate))
    }

    mutating func rejectIfTrue(_ value: ComposeValue, _ what: String, fix: String) throws(FileLineDiagnostic)
    {
        if try value.requireBoolean("it") { throw value.errorAtLocation(what, fix: fix) }
    }

    // MARK: Container fields

    mutating func readImage(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let name = try value.requireString("image")
        guard !name.isEmpty, !name.utf8.contains(where: { $0 <= 0x20 }) else {
            throw value.errorAtLocation(
                "\"\(name)\" is not a valid image name", fix: "use a name such as nginx:1.27")
        }
        configuration.image.name = name
        let tag = name.split(separator: "/").last?.split(separator: ":").dropFirst().first
        if !name.contains("@"), tag ?? "latest" == "latest" { workload.followedImages.append(name) }
    }

    mutating func readImagePullPolicy(_ value: ComposeValue) throws(FileLineDiagnostic) {
        if let index = workload.followedImages.lastIndex(of: configuration.image.name) {
            workload.followedImages.remove(at: index)
        }
        switch try value.requireString("imagePullPolicy") {
        case "Always": workload.pulling = .always
        case "Never": workload.pulling = .never
        case "IfNotPresent": workload.pulling = .whenMissing
        case let text:
            throw value.errorAtLocation(
                "unknown imagePullPolicy \(text)", fix: "use Always, IfNotPresent or Never")
        }
    }

    mutating func readPorts(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            guard let number = item["containerPort"] else {
                throw item.errorAtLocation(
                    "a port has no containerPort", fix: "add the program's port, such as containerPort: 80")
            }
            let port = try number.requirePort("containerPort")
            let flowProtocol = try (item["protocol"] ?? item.withContent(.text("TCP", isPlain: true)))
                .requireProtocol()
            let own = ServicePort(port, flowProtocol)
            ports.append(ContainerPort(name: try item["name"]?.requireString("name") ?? "", port: own))
            guard let published = item["hostPort"], try published.requireString("hostPort") != "0" else {
                continue
            }
            var publication = PortPublication(
                port: ServicePort(try published.requirePort("hostPort"), flowProtocol), target: port)
            if let address = try item["hostIP"]?.requireString("hostIP"),
                !["", "0.0.0.0", "::"].contains(address)
            {
                publication.address = IPAddress(literal: address)
                guard publication.address != nil else {
                    throw item.errorAtLocation(
                        "\"\(address)\" is not an address", fix: "write hostIP: 127.0.0.1, or remove hostIP")
                }
            }
            publication.isOnOwnHost = true
            if !configuration.publish.contains(publication) { configuration.publish.append(publication) }
        }
    }

    // MARK: Finalization

    /// Checks and applies the settings that depend on several fields.
    private mutating func applyCrossFieldPodSettings() {
        location = (object.line, object.title, object.value.source.path)
        if object.kind == .cronJob, !configuration.schedule.isSet, !findings.contains(where: \.isRefusal) {
            addFinding(.refused("the CronJob has no schedule", fix: "add schedule: \"0 3 * * *\""))
        }
        probes.expandVariables(variables)
        configuration.health = probes.healthCheck
        configuration.readiness = probes.readinessCondition
        configuration.programs = programs + firstPrograms
        if configuration.programs.contains(where: { $0.readiness != nil }) {
            configuration.readiness = .programs
        }
        if programs.isEmpty {
            applyCrossFieldContainerSettings()
        } else if configuration.image.hostName.isEmpty {
            configuration.image.hostName = podName
        }
    }

    /// Checks and applies the settings that depend on several fields of a container.
    mutating func applyCrossFieldContainerSettings() {
        if configuration.image.name.isEmpty, !findings.contains(where: \.isRefusal) {
            addFinding(.refused("the program has no image", fix: "add image: NAME to its container"))
        }
        expandVariablesInCommand()
        configuration.image.environment = variables
        if let user { configuration.user = .named(group.map { "\(user):\($0)" } ?? user) }
    }
}

// MARK: - Values

extension ComposeValue {
    func requirePort(_ key: String) throws(FileLineDiagnostic) -> UInt16 {
        let text = try requireString(key)
        return try withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parsePort(text)
        }
    }

    func requireProtocol() throws(FileLineDiagnostic) -> FlowProtocol {
        let text = try requireString("protocol")
        guard let found = FlowProtocol(named: text.lowercased()) else {
            throw errorAtLocation("unsupported protocol \(text)", fix: "use TCP or UDP")
        }
        return found
    }

    func requireNonNegativeInteger(_ key: String) throws(FileLineDiagnostic) -> Int {
        let text = try requireString(key)
        guard let number = Int(text), number >= 0 else {
            throw errorAtLocation(
                "\(key) \"\(text)\" is not a valid number", fix: "write a whole number, such as 3")
        }
        return number
    }

    /// Parses a Kubernetes quantity such as `100m`, `0.5` or `1Gi`.
    func requireQuantity(_ key: String) throws(FileLineDiagnostic) -> Double {
        let text = try requireString(key)
        guard let number = ManifestStringParsing.parseQuantity(text) else {
            let isInBytes =
                text.last == "B" && ManifestStringParsing.parseQuantity(String(text.dropLast())) != nil
            throw errorAtLocation(
                "\(key) \"\(text)\" is not a valid quantity",
                fix: isInBytes ? "write \(text.dropLast()), without the B" : "write it as 500m, 2 or 512Mi")
        }
        return number
    }

    /// Parses a memory quantity in bytes. Rejects `128m`, which is 0.128 bytes and was probably meant as `128Mi`.
    func requireMemoryBytes(_ key: String) throws(FileLineDiagnostic) -> Double {
        let bytes = try requireQuantity(key)
        let text = try requireString(key)
        // Accept large values with the suffix `m`, because Kubernetes itself prints 1.2Gi as 1288490188800m.
        guard bytes > 0, bytes < (text.last == "m" ? 0x1p20 : 1) else { return bytes }
        throw errorAtLocation(
            "\(key) \"\(text)\" is \(bytes < 1 ? "less than a byte" : "in thousandths of a byte")",
            fix: "write \(text.last == "m" ? String(text.dropLast()) : "512")Mi")
    }
}
