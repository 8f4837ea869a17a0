// Seeded walks of commands and faults over a compose file with `x-mesh: {copies: 2}` at its top, on three hosts that share nothing.
//
// Theory of operation
//
//   After each step every writable mount gets a numbered row. A planned step must keep all rows. A step that loses the home's
//   disk must keep those of the last copy, by the commands on the screen alone, and leave the later ones on some disk unless
//   the walk itself has destroyed them. Each service runs once, and the users' directories only grow, and only on a home.
//   `MESH_WALK_SHAPES` names a file of other projects' shapes, and `MESH_WALKS` the seeds.

import Foundation
import Testing

@testable import Harness

@Suite("Random operations on a compose file's data", .scheduled(.long))
struct WalkTests {
    /// The usual walks are short, since each step takes some seconds of both processors.
    private static let steps: Int = ProcessInfo.processInfo.environment["MESH_WALKS"] == nil ? 5 : 12
    /// Such as `1-100`.
    private static let seeds: [Int] = {
        guard let range = ProcessInfo.processInfo.environment["MESH_WALKS"] else {
            return Effort.cases(1, long: 2)
        }
        let ends = range.split(separator: "-").compactMap { Int($0) }
        return Array((ends.first ?? 1)...(ends.last ?? 1))
    }()

    @Test(
        "no random step loses a row that must survive, and a suggested command ends every wait",
        arguments: seeds)
    func walk(seed: Int) async throws {
        let shapes =
            try ProcessInfo.processInfo.environment["MESH_WALK_SHAPES"].map(WalkShape.all) ?? WalkShape.own
        try await LocalNetwork.with("a", "b", "c") { hosts in
            var walk = Walk(
                site: try await DataHosts(hosts, savesDisks: true), shape: shapes[seed % shapes.count],
                state: UInt64(seed))
            do { try await walk.run(steps: Self.steps) } catch {
                throw HarnessError(
                    "seed \(seed), \(walk.shape), after \(walk.story.joined(separator: "; ")): \(error)")
            }
            print("WALK: seed \(seed), \(walk.shape): \(walk.story.joined(separator: "; "))")
        }
    }
}

private struct Walk {
    enum Step: CaseIterable {
        case apply, rollback, rename, addMount, shareMount, remove, move, drain, reboot, lose, cut, emptyDisk,
            setBack, removeHost, replaceHost
    }

    let site: DataHosts
    var shape: WalkShape
    var state: UInt64
    var story: [String] = []
    /// The rows that each file must have, by service and path.
    var rows: [String: [String: [Int]]] = [:]
    /// The files in the users' directories of each host, by their inodes, which outlast a renaming.
    var usersFiles: [String: [Int: String]] = [:]
    var number = 0
    var revision = 0

    private mutating func pick<T>(_ items: [T]) -> T {
        state = (state &+ 1) &* 6_364_136_223_846_793_005 &+ 1_442_695_040_888_963_407
        return items[Int(state >> 33) % items.count]
    }

    private var writers: [String] { shape.services.filter { !files(of: $0).isEmpty }.map(\.name) }

    /// Services that share a directory have a file each in it. A single file has one writer.
    private func files(of service: WalkShape.Service) -> [String] {
        let hasOwn = service.declares && !service.mounts.contains { $0.target == "/data" }
        let first = { (mount: WalkShape.Mount) in
            shape.services.first { $0.mounts.contains { $0.source == mount.source && !$0.isReadOnly } }?.name
        }
        let suffix =
            "/rows.\(service.name.prefix { $0 != "-" }).\(shape.services.firstIndex { $0.name == service.name } ?? 0)"
        return service.mounts.enumerated().filter {
            !$1.isReadOnly && (!$1.isFile || first($1) == service.name)
        }
        .map { $1.isFile ? $1.target : "\($1.target)\(suffix).\($0)" } + (hasOwn ? ["/data" + suffix] : [])
    }

    mutating func run(steps: Int) async throws {
        for index in shape.services.indices {
            shape.services[index].declares =
                shape.services[index].mounts.isEmpty || pick([true, false, false])
        }
        for host in site.hosts { try await site.shell(host, shape.checkout) }
        try await apply(on: site.hosts[0])
        try await write()
        for _ in 0..<steps {
            let step = pick(Step.allCases)
            let host = pick(site.hosts)
            let service = pick(writers)
            story.append("\(step) \(service) from \(host.name)")
            try await take(step, service, from: host)
            try await write()
            try await checkHosts()
        }
        for service in writers { try await site.copy(service, from: site.hosts[0]) }
    }

    private func apply(on host: Host) async throws {
        try await site.apply(shape.file(revision: revision), on: host)
    }

    /// Checks the rows of all files, and adds one to each.
    private mutating func write() async throws {
        number += 1
        for service in shape.services where writers.contains(service.name) {
            let files = files(of: service)
            // A command that broke off is repeated, so the row is added only once.
            let script = files.map {
                "busybox grep -qx \(number) '\($0)' 2>&- || echo \(number) >>'\($0)'; echo $(busybox cat '\($0)')"
            }
            let found = try await site.inside(
                service.name, script.joined(separator: "; "), from: site.hosts[number % 3])
            for file in files { rows[service.name, default: [:]][file, default: []].append(number) }
            let wanted = files.map { (rows[service.name]?[$0] ?? []).map(String.init).joined(separator: " ") }
            guard found == wanted.joined(separator: "\n") else {
                throw HarnessError(
                    "\(service.name) has \(found.split(separator: "\n")) in \(files), and should have \(wanted)"
                )
            }
        }
    }

    private mutating func checkHosts() async throws {
        var running: [String] = []
        for host in site.hosts {
            let launches = try await host.launchers().keys
            let own = writers.filter { launches.contains("p/\($0).1") }
            running += own
            var found: [Int: String] = [:]
            for root in [host.mesh.work, host.outside("/srv")] {
                for name in FileManager.default.subpaths(atPath: root) ?? [] where name.contains("/rows.") {
                    let path = "\(root)/\(name)"
                    let inode = try #require(
                        try FileManager.default.attributesOfItem(atPath: path)[.systemFileNumber] as? NSNumber
                    ).intValue
                    let text = try String(contentsOfFile: path, encoding: .utf8)
                    found[inode] = text
                    let isLive = own.contains { name.contains("/rows.\($0.prefix { $0 != "-" }).") }
                    try #require(
                        isLive || !text.hasSuffix("\n\(number)\n"),
                        "\(host.name) is no home, and has written \(name)")
                }
            }
            for (inode, text) in usersFiles[host.name] ?? [:] {
                try #require(
                    found[inode]?.hasPrefix(text) == true, "\(host.name) has lost a user's file with \(text)")
            }
            usersFiles[host.name] = found
        }
        try #require(running.sorted() == writers.sorted())
    }

    private mutating func take(_ step: Step, _ service: String, from host: Host) async throws {
        let index = try #require(shape.services.firstIndex { $0.name == service })
        let home = try await site.home(of: service, host)
        let other = pick(site.hosts.filter { $0.name != home.name })
        switch step {
        case .apply, .rollback:
            revision += 1
            try await apply(on: host)
            if step == .rollback { try await site.type(other, "rollback", "p/\(service)") }
        case .rename:
            // Anonymous volumes and those of images go by the service's name, as under docker.
            let old = shape.services[index]
            guard !old.declares, !old.mounts.contains(where: \.source.isEmpty) else { return }
            shape.services[index].name += "-x"
            rows[service + "-x"] = rows[service]
            try await apply(on: host)
            try await site.type(other, "rm", "p/\(service)")
        case .addMount:
            shape.services[index].mounts.append(
                .init(source: pick(["./added\(number)", "added\(number)"]), target: "/added\(number)"))
            try await apply(on: host)
        case .shareMount: try await share(with: index, from: host)
        case .remove:
            try await site.type(other, "rm", "p/\(service)")
            try await apply(on: host)
        case .move:
            try await site.type(
                host, "volume", "move", try await site.volume(of: service, host)["volume"].text ?? "",
                other.name)
        case .drain:
            try await site.type(host, "hosts", "drain", home.name)
            try await site.type(host, "hosts", "uncordon", home.name)
        case .reboot:
            await home.stopHard()
            try await home.boot()
        case .lose, .cut, .removeHost, .replaceHost: try await lose(home, by: step, typingOn: other)
        case .emptyDisk, .setBack: try await damage(home, isEmptied: step == .emptyDisk, typingOn: other)
        }
        try await site.awaitAll()
    }

    /// A service gains another one's directory. Where their data is on two hosts, the refusal names the move that joins it.
    private mutating func share(with index: Int, from host: Host) async throws {
        let own = shape.services[index].mounts.map(\.source)
        let mounts = shape.services.flatMap(\.mounts).filter {
            !$0.isReadOnly && !$0.isFile && !$0.source.isEmpty && !own.contains($0.source)
        }
        guard !mounts.isEmpty else { return }
        shape.services[index].mounts.append(.init(source: pick(mounts).source, target: "/shared\(number)"))
        try host.mesh.write("name: p\n\(shape.file(revision: revision))\n", to: "compose.yaml")
        let outcome = try await site.outcome(host, ["apply"])
        guard !outcome.isSuccess else { return }
        let move = try #require(outcome.error.firstMatch(of: /mesh volume move (\S+) (\w+)/), "\(outcome)")
        try await site.type(host, "volume", "move", String(move.1), String(move.2))
        try await site.awaitAll()
        try await apply(on: host)
    }

    /// Copies all data of a host.
    ///
    /// - Returns: its services.
    private func copyAll(of home: Host) async throws -> [String] {
        var found: [String] = []
        for service in writers where try await site.home(of: service, home).name == home.name {
            try await site.copy(service, from: home)
            found.append(service)
        }
        return found
    }

    private mutating func lose(_ home: Host, by step: Step, typingOn other: Host) async throws {
        let services = try await copyAll(of: home)
        let mark = "uncopied-\(number)"
        let file = try #require(
            shape.services.first { $0.name == services[0] }.map(files)?.first { $0.contains("/rows.") } ?? "")
        if !file.isEmpty { try await site.inside(services[0], "echo \(mark) >'\(file).late'", from: home) }
        let forecast = try await site.forecast(losing: home, on: other)
        if step == .cut { try await home.cutOff() } else { await home.stopHard() }
        let screen = try await site.screen(other, with: "p/\(services[0]) waits")
        if step == .lose || step == .cut {
            try await site.follow("mesh hosts drain \(home.name) --off", on: screen, at: other)
            try await compare(forecast, of: services, on: other)
            if step == .cut { try await home.reconnect() } else { try await home.boot() }
            try await site.type(other, "hosts", "uncordon", home.name)
        } else {
            try await site.follow("mesh hosts remove \(home.name)", on: screen, at: other)
            try await compare(forecast, of: services, on: other)
            try await rejoin(home, isReplaced: step == .replaceHost, by: other)
            guard step == .removeHost else { return }
        }
        try await eventually("\(home.name) to give its data up", within: DataHosts.slow) {
            let names =
                (try? FileManager.default.contentsOfDirectory(atPath: home.mesh.state + "/lineage/p")) ?? []
            return names.isEmpty
        }
        // A copy may have been renewed in the last moment.
        guard !file.isEmpty,
            try await site.inside(services[0], "busybox cat '\(file).late' || :", from: other) != mark
        else { return }
        try await site.shell(home, "grep -rqs \(mark) . /srv \(home.mesh.state)/volumes")
    }

    /// The rows are checked after the step: the forecast's copy has them all.
    private mutating func compare(_ forecast: [String: JSON], of services: [String], on host: Host)
        async throws
    {
        for service in services {
            let (line, home) = (forecast["p/\(service)"], try await site.home(of: service, host))
            try #require(
                line?["outcome"].text == "waits" && line?["host"].text == home.name,
                "\(service) is on \(home.name), after the forecast \(String(describing: line))")
        }
        story.append("as forecast")
    }

    /// A removed host comes back as it was, or a new machine with a checkout takes its name.
    private mutating func rejoin(_ host: Host, isReplaced: Bool, by manager: Host) async throws {
        if isReplaced {
            try await host.setBack(to: try #require(site.newDisks[host.name]))
            try await site.shell(host, shape.checkout)
            usersFiles[host.name] = nil
        } else {
            try await host.boot()
            try await eventually("\(host.name) to hear of its removal", within: DataHosts.slow) {
                try await site.outcome(host, ["ps"]).error.contains("mesh join --leave")
            }
        }
        try await site.type(
            host, "join", "--leave", "--host", host.name, try await manager.invite("--managers"))
    }

    private mutating func damage(_ home: Host, isEmptied: Bool, typingOn other: Host) async throws {
        // The walk destroys the copies on that disk, too, and the other homes make new ones.
        var image = ""
        if !isEmptied {
            image = try await home.saveDisk()
            try await home.boot()
            try await site.awaitAll()
            try await write()
        }
        let services = try await copyAll(of: home)
        await home.stopHard()
        if isEmptied {
            try await site.shell(home, "rm -r \(home.mesh.state)/volumes")
        } else {
            try await home.setBack(to: image)
        }
        try await home.boot()
        for service in services {
            // A bind that is still at its path has lost nothing with mesh's own directory.
            try await eventually("p/\(service) to run", within: DataHosts.slow) {
                if try await site.outcome(other, ["exec", "p/\(service)", "busybox", "true"]).isSuccess {
                    return true
                }
                let screen = try await site.outcome(other, ["ps"]).output
                guard let start = screen.range(of: "p/\(service) waits: p/") else { return false }
                try await site.follow(
                    "mesh volume restore p/", on: String(screen[start.lowerBound...]), at: other)
                return false
            }
        }
    }
}
