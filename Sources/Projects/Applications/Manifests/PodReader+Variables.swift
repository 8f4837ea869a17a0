// Reads a container's command, and its variables from ConfigMaps, Secrets, the Pod's fields and the namespace's Services.

import Identity
import Workloads

extension PodReader {
    // MARK: Command

    mutating func readCommand(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let words = try PodReader.parseArgumentList(value, "command")
        if !words.isEmpty { configuration.image.entrypoint = words }
    }

    mutating func readArguments(_ value: ComposeValue) throws(FileLineDiagnostic) {
        configuration.command = try PodReader.parseArgumentList(value, "args")
    }

    /// Reads a command's argument list. Rejects a string with spaces, because Kubernetes accepts only a list, and the string
    /// would be taken as one program name.
    private static func parseArgumentList(_ value: ComposeValue, _ key: String) throws(FileLineDiagnostic)
        -> [String]
    {
        if let text = value.text, text.contains(" ") {
            let words = ComposeCommandSplitter.split(text) ?? [text]
            throw value.errorAtLocation(
                "\(key) must be a list, not a string",
                fix: "write the list [\(words.joined(separator: ", "))]")
        }
        return try value.requireStrings(key)
    }

    /// Expands `$(NAME)` in the command and entrypoint. Call this once all variables are known.
    mutating func expandVariablesInCommand() {
        let known = variables
        configuration.image.entrypoint = configuration.image.entrypoint.map {
            ManifestStringParsing.expandVariables($0, known)
        }
        configuration.command = configuration.command.map { ManifestStringParsing.expandVariables($0, known) }
    }

    // MARK: Variables

    /// Adds variables such as `REDIS_SERVICE_HOST` and `REDIS_SERVICE_PORT` for each of the namespace's Services that has a
    /// cluster address and a port. Adds none if the Pod sets `enableServiceLinks: false`.
    mutating func addServiceVariables() {
        guard object.pod?["spec"]?["enableServiceLinks"]?.text?.lowercased() != "false" else { return }
        for service in objects.objects(ofKind: .service, in: namespace) {
            guard service.spec?["clusterIP"]?.text != "None", service.spec?["type"]?.text != "ExternalName"
            else { continue }
            let ports = service.spec?["ports"]?.items ?? []
            guard let first = ports.first?["port"]?.text else { continue }
            let name = KubernetesServiceConverter.environmentVariableName(service.name)
            variables.append("\(name)_SERVICE_HOST=\(service.name)")
            variables.append("\(name)_SERVICE_PORT=\(first)")
            for port in ports {
                guard let text = port["name"]?.text, let number = port["port"]?.text else { continue }
                variables.append(
                    "\(name)_SERVICE_PORT_\(KubernetesServiceConverter.environmentVariableName(text))=\(number)"
                )
            }
        }
    }

    /// Reads `envFrom`, which imports all keys of ConfigMaps and Secrets as variables.
    mutating func readEnvFrom(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            let prefix = try item["prefix"]?.requireString("prefix") ?? ""
            guard
                let (kind, reference) = PodReader.configMapOrSecretReference(
                    in: item, configMapKey: "configMapRef", secretKey: "secretRef")
            else {
                throw item.errorAtLocation(
                    "an entry of envFrom has no source",
                    fix: "write configMapRef: {name: …} or secretRef: {name: …}")
            }
            guard let data = try referencedData(kind, reference) else { continue }
            for entry in data {
                guard let text = String(validating: entry.bytes, as: UTF8.self), !text.utf8.contains(0) else {
                    continue
                }
                variables.append("\(prefix)\(entry.key)=\(text)")
            }
        }
        variables = variables.lastOfEachName
    }

    mutating func readEnvironmentVariables(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            guard let name = try item["name"]?.requireString("name"), !name.isEmpty, !name.contains("=")
            else {
                throw item.errorAtLocation("a variable has no name", fix: "write {name: …, value: …}")
            }
            if let source = item["valueFrom"], !source.isNull {
                guard let text = try self.variableValue(from: source, name) else { continue }
                ManifestStringParsing.setVariable(&variables, name, text)
            } else {
                let text = try item["value"].flatMap { (value) throws(FileLineDiagnostic) -> String? in
                    value.isNull ? nil : try value.requireString(name)
                }
                ManifestStringParsing.setVariable(
                    &variables, name, ManifestStringParsing.expandVariables(text ?? "", variables))
            }
        }
    }

    /// Returns the value of a `valueFrom` source, or nil if the source is optional and missing.
    private mutating func variableValue(from source: ComposeValue, _ variable: String)
        throws(FileLineDiagnostic)
        -> String?
    {
        if let field = source["fieldRef"] {
            return try downwardAPIValue(
                ofField: try field["fieldPath"]?.requireString("fieldPath") ?? "", field)
        }
        if let resource = source["resourceFieldRef"] { return try downwardAPIValue(ofResource: resource) }
        guard
            let (kind, reference) = PodReader.configMapOrSecretReference(
                in: source, configMapKey: "configMapKeyRef", secretKey: "secretKeyRef")
        else {
            throw source.errorAtLocation(
                "\(variable) has no supported source",
                fix: "write configMapKeyRef, secretKeyRef or fieldRef")
        }
        let key = try reference["key"]?.requireString("key") ?? ""
        guard let data = try referencedData(kind, reference) else { return nil }
        guard let entry = data.first(where: { $0.key == key }) else {
            if try reference["optional"]?.requireBoolean("optional") == true { return nil }
            let near = SpellingSuggestion.closestMatch(to: key, in: data.map(\.key))
            throw reference.errorAtLocation(
                "\(kind.rawValue)/\(reference["name"]?.text ?? "") has no key \(key)",
                fix: near.map { "did you mean \($0)?" } ?? "add it there, or write optional: true")
        }
        guard let text = String(validating: entry.bytes, as: UTF8.self), !text.utf8.contains(0) else {
            throw reference.errorAtLocation(
                "\(key) is binary data, which a variable can't hold", fix: "mount it as a file")
        }
        return text
    }

    private static func configMapOrSecretReference(
        in value: ComposeValue, configMapKey map: String, secretKey secret: String
    ) -> (ManifestKind, ComposeValue)? {
        value[map].map { (.configMap, $0) } ?? value[secret].map { (.secret, $0) }
    }

    // MARK: Downward API

    mutating func downwardAPIValue(ofField path: String, _ location: ComposeValue) throws(FileLineDiagnostic)
        -> String
    {
        let pod = object.pod
        for (prefix, section) in [("metadata.labels['", "labels"), ("metadata.annotations['", "annotations")]
        where path.hasPrefix(prefix) && path.hasSuffix("']") {
            return pod?["metadata"]?[section]?[String(path.dropFirst(prefix.count).dropLast(2))]?.text ?? ""
        }
        switch path {
        case "metadata.name":
            if configuration.placement.count != .number(1) {
                addFinding(.otherwise("all instances get the same name \(podName)"))
            }
            return podName
        case "metadata.namespace": return namespace
        case "metadata.uid": return configuration.workload.description
        case "spec.serviceAccountName":
            return pod?["spec"]?["serviceAccountName"]?.text ?? "default"
        case "spec.nodeName", "status.hostIP", "status.hostIPs":
            addFinding(
                .otherwise("the program gets the name \(podName) instead of its host's name or address"))
            return podName
        case "status.podIP", "status.podIPs":
            addFinding(
                .otherwise(
                    "instead of an address, the program gets the name \(podName), which other "
                        + "Pods can resolve"
                )
            )
            return podName
        default:
            throw location.errorAtLocation(
                "unsupported Pod field \(path)",
                fix: "write metadata.name, metadata.namespace, metadata.labels['KEY'] or status.podIP")
        }
    }

    func downwardAPIValue(ofResource reference: ComposeValue) throws(FileLineDiagnostic) -> String {
        let path = try reference["resource"]?.requireString("resource") ?? ""
        let parts = path.split(separator: ".", maxSplits: 1).map(String.init)
        // If the container has no limit for this resource, use its resource request instead.
        let found =
            parts.count == 2
            ? resources?[parts[0]]?[parts[1]] ?? resources?["limits"]?[parts[1]]
                ?? resources?["requests"]?[parts[1]] : nil
        guard let found else {
            throw reference.errorAtLocation(
                "the container has no \(path)", fix: "add resources: {\(parts.first ?? "limits"): …} to it")
        }
        let divisor = try reference["divisor"]?.requireQuantity("divisor") ?? 0
        let quotient = (try found.requireQuantity(path) / (divisor > 0 ? divisor : 1)).rounded(.up)
        guard quotient < 0x1p62 else {
            throw found.errorAtLocation("\(path) is too large", fix: "use a smaller value")
        }
        return "\(Int(quotient))"
    }
}
