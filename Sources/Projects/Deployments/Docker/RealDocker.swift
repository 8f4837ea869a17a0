// Finds docker's own programs behind the links that give their names to mesh.

import Glibc
import HostSupport

package enum RealDocker {
    /// With the value `off`, mesh's links run the programs that they hide.
    package static let linksVariable: String = "MESH_LINKS"
    package static let bypass: String = linksVariable + "=off"
    /// The command that means docker's own compose, whichever links are installed.
    package static let compose: String = bypass + " docker compose"

    package static var areLinksOff: Bool { ProcessEnvironment.environment()[linksVariable] == "off" }

    /// The first program of that name on the `PATH` that isn't mesh.
    package static func program(_ name: String) -> String? { onPath(name).first { !isMesh($0) } }

    package static var composePlugin: String? { plugins.first { !isMesh($0) } }

    /// Whether `docker compose` leads to mesh.
    package static var isComposeLinked: Bool {
        [onPath("docker").first, plugins.first].contains { $0.map(isMesh) == true }
    }

    private static func onPath(_ name: String) -> [String] {
        let path: String = ProcessEnvironment.environment()["PATH"] ?? "/usr/local/bin:/usr/bin:/bin"
        return path.split(separator: ":").compactMap {
            ProgramSearch.find(name, directory: ".", searchPath: String($0))
        }
    }

    /// In the order in which docker's client looks for them.
    private static var plugins: [String] {
        let settings = DockerSettings()
        let directories: [String] =
            settings.file["cliPluginsExtraDirs"].list.compactMap(\.text) + [
                settings.directory + "/cli-plugins"
            ]
            + ["/usr/local/lib", "/usr/local/libexec", "/usr/lib", "/usr/libexec"].map {
                $0 + "/docker/cli-plugins"
            }
        return directories.compactMap { ProgramSearch.find("docker-compose", directory: ".", searchPath: $0) }
    }

    private static func isMesh(_ path: String) -> Bool {
        let real: String = FilePath.resolved(path)
        return real.hasSuffix("/mesh") || real == FilePath.resolved("/proc/self/exe")
    }
}
