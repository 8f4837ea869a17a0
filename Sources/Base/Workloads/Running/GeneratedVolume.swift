// Volumes that mesh writes itself, from secrets, configs and read-only files. Only these travel in orders.
//
// Releases up to 0.2.0 also packed small volumes of users into orders, if a service mounted them read-only. Such files are
// *frozen*: they show the volume at the time of that apply. An order doesn't record where a file came from, so the names decide.

import Identity
import Primitives

package enum GeneratedVolume {
    private static let composePrefixes = ["secrets.", "configs."]
    private static let manifestPrefixes = ["configmap-", "secret-", "pod-"]

    /// The volume that stands for a read-only file of the applying host.
    package static func name(ofFile path: String) -> String {
        "file-" + Array(SHA256.hash(Array(path.utf8)).prefix(8)).hex
    }

    /// The end of a directory's name, so that a directory with other files is another volume.
    package static func suffix(of paths: [String]) -> String {
        "." + SHA256.hash(Array(paths.sorted().joined(separator: "\n").utf8)).prefix(4).hex
    }

    /// Whether mesh gives such a name to any volume that it writes.
    package static func isName(_ name: String) -> Bool {
        (manifestPrefixes + composePrefixes).contains(where: name.hasPrefix)
            || isNameOfFile(name)
    }

    package static func isNameOfFile(_ name: String) -> Bool {
        name.hasPrefix("file-") && [UInt8](hex: String(name.dropFirst(5)))?.count == 8
    }

    /// Whether mesh gives such a name to a volume with these files.
    ///
    /// - Parameter files: all of the volume.
    package static func isOne(_ name: String, with files: [CarriedFile]) -> Bool {
        let isOfManifest = manifestPrefixes.contains(where: name.hasPrefix)
        guard files.allSatisfy({ $0.name == name }) else {
            let paths = files.map { String($0.name.dropFirst(name.count + 1)) }
            return isOfManifest && name.hasSuffix(suffix(of: Array(Set(paths))))
        }
        return isName(name)
    }
}

extension CarriedFile {
    /// The name of its volume.
    package var volume: String { String(name.prefix { $0 != "/" }) }
}

extension WorkloadSpec {
    /// The names of the generated volumes that it carries.
    package var generatedVolumes: Set<String> {
        Set(Dictionary(grouping: files, by: \.volume).filter { GeneratedVolume.isOne($0, with: $1) }.keys)
    }

    /// The volumes of which it carries frozen files, as `NAMESPACE/NAME`.
    package var frozenVolumes: Set<String> {
        Set(Set(files.map(\.volume)).subtracting(generatedVolumes).map(title(ofVolume:)))
    }

    /// Volumes with data that its config mounts and `volumes` lacks, so that they don't hold it on their host. They are, or
    /// were, frozen.
    package var untiedVolumes: Set<String> {
        let stated: [String] = mounts.compactMap {
            if case .named(let name) = $0.source { name } else { nil }
        }
        return Set(typed?.namedVolumes() ?? []).subtracting(
            volumes + (generatedVolumes + stated).map(title(ofVolume:)))
    }

    /// `NAMESPACE/NAME`
    package func title(ofVolume name: String) -> String { "\(workload.namespace)/\(name)" }
}

extension WorkloadConfiguration {
    /// As `NAMESPACE/NAME`, once for each mount.
    package func namedVolumes(where isWanted: (Volume) -> Bool = { _ in true }) -> [String] {
        images.flatMap(\.volumes).filter(isWanted).compactMap { volume in
            guard case .named(let name) = volume.source else { return nil }
            return "\(workload.namespace)/\(name)"
        }
    }

    package var writtenVolumes: [String] { namedVolumes { !$0.isReadOnly } }
}
