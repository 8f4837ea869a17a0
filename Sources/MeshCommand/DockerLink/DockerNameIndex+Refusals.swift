// Rejects `docker` commands that name one of mesh's containers or volumes, and suggests the equivalent mesh command. Performs no I/O.

import Deployments
import HostSupport
import Inspection

extension DockerNameIndex {
    /// Returns the error for a command that refers to one of mesh's containers or volumes, or nil if it refers to none.
    func errorIfTargetsMeshResource(_ command: DockerCommandLine) -> CommandError? {
        guard
            let (subject, equivalent) = command.references.lazy.compactMap({
                describeMatchingMeshResource($0, verb: command.verb)
            })
            .first
        else { return nil }
        return CommandError(
            "\(subject), which docker \(command.verb) cannot reach; nothing was changed",
            fix: "\(equivalent); to run docker itself, set \(RealDockerLocator.bypass)")
    }

    private func describeMatchingMeshResource(
        _ reference: DockerCommandLine.DockerObjectReference, verb: String
    ) -> (
        String, String
    )? {
        switch reference {
        case .container(let text):
            if let container = containers.first(where: { $0.matches(text) }) {
                return (
                    "\(text) is a container of mesh",
                    DockerNameIndex.equivalentCommand(of: verb, for: container)
                )
            }
            if let container = containers.first(where: { $0.doubtfulNames.contains(text) }) {
                return (
                    "\(text) may be a container of mesh",
                    "run up -d once for \(container.project) to record its names"
                )
            }
            return leftovers.first { DockerNameIndex.matchesAny(of: [$0.name], text) }.map {
                (
                    "\(text) is an outdated container of \($0.project); that project runs in mesh",
                    "see mesh prune-docker"
                )
            }
        case .volume(let text):
            return volumes.first { $0.names.contains(text) }.map {
                (
                    "\(text) is a volume of mesh",
                    DockerNameIndex.equivalentCommand(of: verb, for: $0, called: text)
                )
            }
        case .containerPattern(let pattern):
            return containers.first {
                $0.names.contains { DockerNameIndex.nameMatchesFilter($0, pattern: pattern) }
            }.map {
                (
                    "the filter matches \($0.names[0]), a container of mesh",
                    "use mesh compose -p \($0.project) ps \($0.service)"
                )
            }
        case .volumePattern(let pattern):
            return volumes.first {
                $0.names.contains { DockerNameIndex.nameMatchesFilter($0, pattern: pattern) }
            }.map {
                (
                    "the filter matches \($0.names[0]), a volume of mesh",
                    "use mesh compose -p \($0.project) volumes"
                )
            }
        case .service(let name):
            return containers.first { $0.service == name }.map {
                ("\(name) is a service of mesh", "use mesh compose -p \($0.project) ps \(name)")
            }
        case .project(let name):
            guard (containers.map(\.project) + volumes.map(\.project)).contains(name) else { return nil }
            return (
                "\(name) is a project of mesh",
                "use mesh compose -p \(name) \(verb == "volume ls" ? "volumes" : "ps")"
            )
        }
    }

    /// Matches a name as docker does: the pattern is a regular expression, and the name is tried with and without a leading slash.
    private static func nameMatchesFilter(_ name: String, pattern: String) -> Bool {
        guard let filter = try? LogFilter(pattern, ignoresCase: false) else { return name.contains(pattern) }
        return [name, "/" + name].contains { filter.matches(Array($0.utf8)[...]) }
    }

    private static func equivalentCommand(of verb: String, for container: Container) -> String {
        let compose: String = "use mesh compose -p \(container.project)"
        return switch verb {
        case "start", "stop", "restart", "kill", "top", "wait": "\(compose) \(verb) \(container.service)"
        case "rm": "\(compose) rm -fs \(container.service)"
        case "port": "\(compose) port \(container.service) PORT"
        case "pause": "\(compose) stop \(container.service)"
        case "unpause": "\(compose) start \(container.service)"
        case "attach": "\(compose) logs -f \(container.service)"
        case "export", "commit", "diff": "\(compose) cp \(container.service):/DIR -"
        case "stats": "use mesh top"
        case "events": "use mesh history"
        case "inspect", "ps": "\(compose) ps --format json \(container.service)"
        case "run", "create":
            "use mesh compose run --rm \(container.service) COMMAND in the project's directory"
        default: "change the compose file, and run mesh compose up -d"
        }
    }

    private static func equivalentCommand(of verb: String, for volume: Volume, called name: String) -> String
    {
        switch verb {
        case "volume rm": "use mesh volume remove \(volume.title)"
        case "run", "create", "service create":
            "use mesh compose run --rm -v \(name):/DIR SERVICE COMMAND in the project's directory, or mesh volume "
                + "backup \(volume.title)"
        default: "see \(volume.title) in mesh volume list"
        }
    }
}
