// A Container Device Interface (CDI) file, in JSON or YAML: the devices of one kind, and what each needs. Does no I/O.
//
// The file's hooks are programs for a container engine, and are never run. Two hooks of NVIDIA's toolkit, `create-symlinks` and
// `update-ldcache`, are emulated from their arguments.

import HostSupport
import Workloads

struct CDISpecFile {
    /// The kind of the file's devices, such as `nvidia.com/gpu`.
    let kind: String
    /// The edits that all devices of the file need.
    private let common: YAMLValue?
    private var devices: [(name: String, edits: YAMLValue?)] = []

    static let bytesMaximum = 1 << 20

    var names: [String] { devices.map(\.name) }

    init(_ bytes: [UInt8]) throws(ConfigurationProblem) {
        let root = try YAMLDocument.parse(
            bytes, atMost: CDISpecFile.bytesMaximum, expectedFirstLine: "cdiVersion: 0.6.0")
        guard let kind = root["kind"]?.text, root["cdiVersion"] != nil else {
            throw ConfigurationProblem(
                line: 1, "the file is missing cdiVersion or kind", fix: "generate it again")
        }
        self.kind = kind
        common = root["containerEdits"]
        for device in root.listItems(forKey: "devices") {
            devices.append((try device.requiredString(forKey: "name"), device["containerEdits"]))
        }
    }

    /// Adds the environment, groups, device nodes and mounts that the named devices need to `edits`.
    func addEdits(forDevices names: [String], to edits: inout CDIContainerEdits) throws(ConfigurationProblem)
    {
        let chosen = [common] + devices.filter { names.contains($0.name) }.map(\.edits)
        for case let part? in chosen {
            edits.environment += part.strings(forKey: "env").filter {
                (try? ConfigurationGrammar.parseEnvironmentVariable($0)) != nil
            }
            edits.groups += part.strings(forKey: "additionalGids").compactMap { UInt32($0) }.filter {
                $0 != 0
            }
            for node in part.listItems(forKey: "deviceNodes") {
                let path = try node.requiredAbsolutePath(forKey: "path")
                edits.nodes.append(
                    .init(
                        node["hostPath"] == nil ? path : try node.requiredAbsolutePath(forKey: "hostPath"),
                        at: path))
            }
            for mount in part.listItems(forKey: "mounts") { try CDISpecFile.add(mount: mount, to: &edits) }
            for hook in part.listItems(forKey: "hooks") { CDISpecFile.add(hook: hook, to: &edits) }
        }
    }

    private static func add(mount: YAMLValue, to edits: inout CDIContainerEdits) throws(ConfigurationProblem)
    {
        let target = try mount.requiredAbsolutePath(forKey: "containerPath")
        if let type = mount["type"]?.text, !["", "bind", "none"].contains(type) {
            return edits.notes.append("the device's \(type) isn't mounted at \(target)")
        }
        let place = CDIContainerEdits.Mount(try mount.requiredAbsolutePath(forKey: "hostPath"), at: target)
        if mount.strings(forKey: "options").contains("ro") {
            edits.readOnlyMounts.append(place)
        } else {
            edits.writableMounts.append(place)
        }
    }

    private static func add(hook: YAMLValue, to edits: inout CDIContainerEdits) {
        let words = hook.strings(forKey: "args")
        func argumentValues(of flag: String) -> [String] {
            zip(words, words.dropFirst()).filter { $0.0 == flag }.map(\.1)
                + words.filter { $0.hasPrefix(flag + "=") }.map { String($0.dropFirst(flag.count + 1)) }
        }
        if words.contains("create-symlinks") {
            for link in argumentValues(of: "--link") {
                let parts = link.split(separator: "::").map(String.init)
                guard parts.count == 2, let place = try? ConfigurationGrammar.parseMountTarget(parts[1])
                else {
                    continue
                }
                edits.links.append(.init(parts[0], at: place))
            }
        } else if words.contains("update-ldcache") {
            edits.libraryDirectories += argumentValues(of: "--folder")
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

    fileprivate func listItems(forKey key: String) -> [YAMLValue] {
        if case .list(let items)? = self[key]?.content { items } else { [] }
    }

    fileprivate func strings(forKey key: String) -> [String] { listItems(forKey: key).compactMap(\.text) }

    fileprivate func requiredString(forKey key: String) throws(ConfigurationProblem) -> String {
        guard let text = self[key]?.text else {
            throw ConfigurationProblem(line: line, "the entry has no \(key)", fix: "add it")
        }
        return text
    }

    fileprivate func requiredAbsolutePath(forKey key: String) throws(ConfigurationProblem) -> String {
        let text = try requiredString(forKey: key)
        guard let path = try? ConfigurationGrammar.parseMountTarget(text) else {
            throw ConfigurationProblem(
                line: line, "\(key) \"\(text)\" is not a valid absolute path",
                fix: "use a path below /, without ..")
        }
        return path
    }
}
