// Implements `GET /events` by comparing the project's containers from one second to the next.

import HostClient
import HostSupport
import Orders
import Primitives
import SystemIO
import Workloads

struct DockerEventStream {
    let project: DockerContainerLister
    let filters: DockerFilters
    /// When to end the stream, in milliseconds since 1970; nil for never.
    let until: Int?

    func streamEvents(to stream: ChunkedResponseWriter, initialContainers first: [DockerContainer]) {
        var known = first
        var watch = RunnerStateWatcher(project.paths)
        var isStale: Bool = true
        while until.map({ WallTime.currentSeconds() * 1_000 < $0 }) != false {
            guard stream.sleepWhileConnected(milliseconds: 1_000) else { return }
            if watch.waitForChange(milliseconds: 0) { isStale = true }
            if !watch.isOpen { watch = RunnerStateWatcher(project.paths) }
            // Skip this poll if nothing has changed, or if the containers can't be listed. Listing fails while the runner process
            // restarts, and that doesn't mean that containers have exited.
            guard isStale, let current = try? project.listContainers() else { continue }
            isStale = false
            for (container, action) in DockerEventStream.changes(from: known, to: current)
            where filters.matchesContainer(container, action: action) {
                let event = DockerEventStream.eventJSON(container, action, at: WallTime.currentSeconds())
                guard stream.send(Array("\(event)\n".utf8)) else { return }
            }
            known = current
        }
        stream.end()
    }

    static func changes(
        from old: [DockerContainer], to new: [DockerContainer]
    ) -> [(container: DockerContainer, action: String)] {
        let before = Dictionary(old.map { ($0.id, $0) }) { first, _ in first }
        let staying = Set(new.map(\.id))
        var events: [(container: DockerContainer, action: String)] = []
        for container in old where !staying.contains(container.id) {
            if container.state == .running { events.append((container, "die")) }
            events.append((container, "destroy"))
        }
        for container in new {
            let former = before[container.id]
            let ran = former?.state == .running
            let runs = container.state == .running
            let goesOn = ran && runs && former.map(container.isSameProgramRun) == true
            // Detect a container that both started and exited between two polls.
            let wasBrief =
                !ran && !runs && container.state != .created
                && (container.restarts > former?.restarts ?? 0 || former?.state ?? .created == .created)
            var actions = former == nil ? ["create"] : []
            if ran, !goesOn { actions.append("die") }
            if runs, !goesOn { actions.append("start") }
            if wasBrief { actions += ["start", "die"] }
            if let health = container.health, health != .starting, !goesOn || health != former?.health {
                actions.append("health_status: \(health)")
            }
            events += actions.map { (container, $0) }
        }
        return events
    }

    private static func eventJSON(_ container: DockerContainer, _ action: String, at now: Int) -> JSON {
        var attributes = container.labels
        (attributes["name"], attributes["image"]) = (container.name, container.image)
        if action == "die" { attributes["exitCode"] = "\(container.exitCode)" }
        return .object([
            "Type": .text("container"), "Action": .text(action), "scope": .text("local"),
            "Actor": .object(["ID": .text(container.id), "Attributes": .objectWithStringValues(attributes)]),
            "status": .text(action), "id": .text(container.id), "from": .text(container.image),
            "time": .number(now), "timeNano": .number(now * 1_000_000_000),
        ])
    }
}
