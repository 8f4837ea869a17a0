// The settings that decide what `mesh run` executes, as short hashes.
//
// Another host runs the applied version of a service. These hashes tell whether that is the file's version, without putting
// the values of variables on a command line.

import HostSupport
import Identity
import Primitives
import Workloads

struct RunSettings {
    private static let names: [String] = [
        "image", "variables", "entrypoint", "user", "working directory", "command",
    ]

    private let hashes: [String]

    /// - Parameter hasCommand: whether a typed command replaces the service's.
    init(_ configuration: WorkloadConfiguration, hasCommand: Bool) {
        let image: ImageSettings = configuration.image
        let values: [[String]] = [
            [image.name], image.environment.sorted(), image.entrypoint, [configuration.user.spelling],
            [image.directory],
        ]
        hashes = (values + (hasCommand ? [] : [configuration.command])).map {
            SHA256.hash(CBOR.texts($0).encoded()).prefix(4).hex
        }
    }

    init(text: String) { hashes = text.split(separator: ".").map(String.init) }

    var text: String { hashes.joined(separator: ".") }

    /// The names of the settings that differ.
    func differences(from other: RunSettings) -> [String] {
        zip(RunSettings.names, zip(hashes, other.hashes)).filter { $1.0 != $1.1 }.map(\.0)
    }
}
