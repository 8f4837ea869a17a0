// The configuration flags that were passed to mesh-launch in addition to the config file. They are stored in the instance's
// directory, so that a reload can apply them over the file again.

import Identity
import Primitives

package struct LaunchFlags: Hashable, Sendable {
    /// The flags' values, applied to an empty configuration.
    @Boxed private var values: WorkloadConfiguration
    /// The names of the single-valued keys that were set by a flag.
    private var given: Set<String> = []
    /// Whether a command followed `--`.
    package var givesCommand = false

    package init() { values = LaunchFlags.empty }

    /// An empty configuration. Its workload name is a dummy that is never used.
    private static let empty = WorkloadConfiguration(
        workload: (try? WorkloadName(namespace: "default", name: "flags"))!)

    /// Parses and records a flag's value.
    ///
    /// - Parameter key: a key that has a flag, other than the workload's name and namespace.
    package mutating func parseFlagValue(
        _ text: String, for key: ConfigurationKey, _ names: WorkloadNameContext
    ) throws(ConfigurationError) {
        try key.read(text, names, &values)
        if !key.isList { given.insert(key.name) }
    }

    /// Applies the flags to a config file's configuration. Single values override the file's, and lists extend the file's.
    package func apply(to configuration: inout WorkloadConfiguration) {
        // Return early if there are no flags, because building the table of keys takes a millisecond and most launches have only
        // a file.
        guard !given.isEmpty || values != LaunchFlags.empty else { return }
        for key in LaunchFlags.keys where key.isList || given.contains(key.name) {
            key.extend(values, &configuration)
        }
    }

    /// The keys that have a flag, other than the workload's name and namespace.
    private static var keys: [ConfigurationKey] {
        ConfigurationKey.all.filter { $0.flag != nil && $0.form != .workload && $0.form != .namespace }
    }
}

// MARK: - Canonical form

extension LaunchFlags {
    private static let command = "command"

    /// Encodes the flags as a configuration, plus the names of the single-valued keys that they set.
    package func encoded(for workload: WorkloadName) -> [UInt8] {
        var values = values
        values.workload = workload
        var names = LaunchFlags.keys.map(\.name).filter(given.contains)
        if givesCommand { names.append(LaunchFlags.command) }
        return CBOR.array([.bytes(values.encoded()), .texts(names)]).encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "flags")
        let names = try fields.array(1)
        self.init()
        values = try WorkloadConfiguration(canonical: fields.bytes(0))
        values.workload = LaunchFlags.empty.workload
        given = Set(LaunchFlags.keys.map(\.name).filter { names.contains(.text($0)) })
        givesCommand = names.contains(.text(LaunchFlags.command))
    }
}
