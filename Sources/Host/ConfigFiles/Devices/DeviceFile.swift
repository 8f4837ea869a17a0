// A Container Device Interface (CDI) file, in JSON or YAML: the devices of one kind, and what each needs. Does no I/O.
//
// The file's hooks are programs for a container engine, and are never run. The hooks of NVIDIA's toolkit are emulated from their
// arguments.

import HostSupport
import Workloads

struct DeviceFile {
    /// The kind of the file's devices, such as `nvidia.com/gpu`.
    let kind: String
    /// The edits that all devices of the file need.
    private let common: YAMLValue?
    private var devices: [(name: String, edits: YAMLValue?)] = []

    static let bytesMaximum = 1 << 20

    var names: [String] { devices.map(\.name) }

    init(_ bytes: [UInt8]) throws(ConfigurationProblem) {
        let root = try YAMLDocument.read(
            bytes, atMost: DeviceFile.bytesMaximum, beginning: "cdiVersion: 0.6.0")
        guard let kind = root["kind"]?.text, root["cdiVersion"] != nil else {
            throw ConfigurationProblem(
                line: 1, "the file is missing cdiVersion or kind", fix: "generate it again")
        }
        self.kind = kind
        common = root["containerEdits"]
        for device in root.items("devices") {
            devices.append((try device.requiredText("name"), device["containerEdits"]))
        }
    }

    /// Adds the environment, groups, device nodes and mounts that the named devices need to `edits`.
    func add(_ names: [String], to edits: inout CDIContainerEdits) throws(ConfigurationProblem) {
        let chosen = [common] + devices.filter { names.contains($0.name) }.map(\.edits)
        for case let part? in chosen {
            edits.environment += part.texts("env").filter {
                (try? ConfigurationGrammar.parseEnvironmentVariable($0)) != nil
            }
            edits.groups += part.texts("additionalGids").compactMap { UInt32($0) }.filter { $0 != 0 }
            for node in part.items("deviceNodes") {
                let path = try node.path("path")
                edits.nodes.append(
                    .init(node["hostPath"] == nil ? path : try node.path("hostPath"), at: path))
            }
            for mount in part.items("mounts") { try DeviceFile.add(mount: mount, to: &edits) }
            for hook in part.items("hooks") { DeviceFile.add(hook: hook, to: &edits) }
        }
    }

    private static func add(mount: YAMLValue, to edits: inout CDIContainerEdits) throws(ConfigurationProblem)
    {
        let target = try mount.path("containerPath")
        if let type = mount["type"]?.text, !["", "bind", "none"].contains(type) {
            return edits.notes.append("the device's \(type) isn't mounted at \(target)")
        }
        let place = CDIContainerEdits.Mount(try mount.path("hostPath"), at: target)
        if mount.texts("options").contains("ro") {
            edits.readOnlyMounts.append(place)
        } else {
            edits.writableMounts.append(place)
        }
    }

    private static func add(hook: YAMLValue, to edits: inout CDIContainerEdits) {
        let words = hook.texts("args")
        func values(of flag: String) -> [String] {
            zip(words, words.dropFirst()).filter { $0.0 == flag }.map(\.1)
                + words.filter { $0.hasPrefix(flag + "=") }.map { String($0.dropFirst(flag.count + 1)) }
        }
        if words.contains("create-symlinks") {
            for link in values(of: "--link") {
                let parts = link.split(separator: "::").map(String.init)
                guard parts.count == 2, let place = try? ConfigurationGrammar.parseMountTarget(parts[1])
                else {
                    continue
                }
                edits.links.append(.init(parts[0], at: place))
            }
        } else if words.contains("update-ldcache") {
            edits.libraryDirectories += values(of: "--folder")
        } else if !words.contains(where: needless.contains) {
            edits.notes.append("the device's hook \(hook["path"]?.text ?? "without a path") isn't run")
        }
    }

    /// The hooks that are skipped without a warning, because programs work without them.
    private static let needless = ["chmod", "enable-cuda-compat", "disable-device-node-modification"]
}

extension YAMLValue {
    fileprivate subscript(key: String) -> YAMLValue? {
        guard case .mapping(let pairs) = content else { return nil }
        return pairs.first { $0.key.text == key && !$0.value.isNull }?.value
    }

    fileprivate func items(_ key: String) -> [YAMLValue] {
        if case .list(let items)? = self[key]?.content { items } else { [] }
    }

    fileprivate func texts(_ key: String) -> [String] { items(key).compactMap(\.text) }

    fileprivate func requiredText(_ key: String) throws(ConfigurationProblem) -> String {
        guard let text = self[key]?.text else {
            throw ConfigurationProblem(line: line, "the entry has no \(key)", fix: "add it")
        }
        return text
    }

    fileprivate func path(_ key: String) throws(ConfigurationProblem) -> String {
        let text = try requiredText(key)
        guard let path = try? ConfigurationGrammar.parseMountTarget(text) else {
            throw ConfigurationProblem(
                line: line, "\(key) \"\(text)\" is not a valid absolute path",
                fix: "use a path below /, without ..")
        }
        return path
    }
}
