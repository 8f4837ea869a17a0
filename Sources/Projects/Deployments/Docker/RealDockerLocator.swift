// Finds the real docker executables, which mesh's symbolic links of the same names may shadow.

import Glibc
import HostSupport

package enum RealDockerLocator {
    /// The environment variable that, when set to `off`, makes mesh's symbolic links run the real docker programs.
    package static let linksVariable: String = "MESH_LINKS"
    package static let bypass: String = linksVariable + "=off"
    /// The command line that runs the real docker compose, even if mesh's symbolic links are installed.
    package static let compose: String = bypass + " docker compose"

    package static var areLinksOff: Bool { ProcessEnvironment.environment()[linksVariable] == "off" }

    /// The first program of that name on the `PATH` that isn't mesh.
    package static func programPath(_ name: String) -> String? {
        findAllOnPath(name).first { !resolvesToMeshExecutable($0) }
    }

    package static var composePlugin: String? { plugins.first { !resolvesToMeshExecutable($0) } }

    /// Whether `docker compose` resolves to mesh through a symbolic link.
    package static var isComposeLinked: Bool {
        [findAllOnPath("docker").first, plugins.first].contains { $0.map(resolvesToMeshExecutable) == true }
    }

    private static func findAllOnPath(_ name: String) -> [String] {
        let path: String = ProcessEnvironment.environment()["PATH"] ?? "/usr/local/bin:/usr/bin:/bin"
        return path.split(separator: ":").compactMap {
            ProgramSearch.findExecutable(name, directory: ".", searchPath: String($0))
        }
    }

    /// The paths of the installed compose plugins, in the docker client's search order.
    private static var plugins: [String] {
        let settings = DockerSettings()
        let directories: [String] =
            settings.file["cliPluginsExtraDirs"].list.compactMap(\.text) + [
                settings.directory + "/cli-plugins"
            ]
            + ["/usr/local/lib", "/usr/local/libexec", "/usr/lib", "/usr/libexec"].map {
                $0 + "/docker/cli-plugins"
            }
        return directories.compactMap {
            ProgramSearch.findExecutable("docker-compose", directory: ".", searchPath: $0)
        }
    }

    private static func resolvesToMeshExecutable(_ path: String) -> Bool {
        let real: String = FilePath.resolvingSymlinks(path)
        return real.hasSuffix("/mesh") || real == FilePath.resolvingSymlinks("/proc/self/exe")
    }
}
