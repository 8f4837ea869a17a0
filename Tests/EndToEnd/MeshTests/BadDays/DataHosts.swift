// Hosts of one domain with a compose project `p`, whose services only sleep. A test writes and reads their rows by `mesh exec`.

import Foundation
import Testing

@testable import Harness

struct DataHosts {
    static let slow = Duration.seconds(120)
    static let idle = "image: box, command: [busybox, sleep, infinity], stop_signal: SIGKILL"
    /// The same, by an image that declares a volume at /data.
    static let declaring = "image: vol, command: [busybox, sleep, infinity], stop_signal: SIGKILL"

    let hosts: [Host]
    /// Each host's disk before it has joined, by its name.
    private(set) var newDisks: [String: String] = [:]

    /// Gives all hosts the images, and makes the others managers of the first one's domain.
    init(_ hosts: [Host], savesDisks: Bool = false, awaitsAll: Bool = true) async throws {
        self.hosts = hosts
        let maker = ImageMaker(mesh: hosts[0].mesh)
        let plain = try await maker.make("box", ["sh", "busybox"])
        let declaring = try await maker.make("vol", ["sh", "busybox"], config: ["config.volume=/data"])
        for host in hosts {
            try await host.provideImages(["box": plain, "vol": declaring])
            if savesDisks { newDisks[host.name] = try await host.saveDisk() }
        }
        guard hosts.count > 1 else { return }
        let code = try await hosts[0].invite("--managers", "--hosts", "\(hosts.count - 1)")
        for guest in hosts[1...] { try await type(guest, "join", "--host", guest.name, code) }
        if awaitsAll { try await awaitAll() }
    }

    /// Waits until each host hears all others, and answers them.
    func awaitAll() async throws {
        for host in hosts {
            try await eventually("\(host.name) to hear all hosts", within: Self.slow) {
                let wide = try? JSON(parsing: try await outcome(host, ["ps", "--wide", "--json"]).output)
                return try await wide?["hosts"].list.count(where: { $0["answers"].isTrue }) == hosts.count
                    ? host.mesh("status").output.contains("mesh/agent-\(host.name)") : false
            }
        }
    }

    func outcome(_ host: Host, _ words: [String]) async throws -> Outcome {
        try await host.start(["mesh"] + words, as: words[0]).outcome(within: Self.slow)
    }

    /// - Returns: both streams of a command that has to succeed.
    @discardableResult
    func type(_ host: Host, _ words: String...) async throws -> String {
        let outcome = try await outcome(host, words)
        try #require(outcome.isSuccess, "\(host.name): \(words): \(outcome)")
        return outcome.output + outcome.error
    }

    /// Runs a shell's script on a host, in the project's directory.
    @discardableResult
    func shell(_ host: Host, _ script: String) async throws -> String {
        let outcome = try await host.start(["sh", "-ec", script], as: "sh").outcome()
        try #require(outcome.isSuccess, "\(host.name): \(script): \(outcome)")
        return outcome.line
    }

    @discardableResult
    func apply(_ text: String, on host: Host) async throws -> String {
        try host.mesh.write("name: p\n\(text)\n", to: "compose.yaml")
        return try await type(host, "apply")
    }

    /// Runs a script in a service, once that answers.
    @discardableResult
    func inside(_ service: String, _ script: String, from host: Host) async throws -> String {
        var last = ""
        do {
            return try await awaited("p/\(service) to answer", within: Self.slow) {
                let outcome = try await outcome(host, ["exec", "p/\(service)", "sh", "-ec", script])
                last = "\(outcome)"
                return outcome.isSuccess ? outcome.line : nil
            }
        } catch {
            throw HarnessError("\(error): \(last)\n\(try await outcome(host, ["ps"]).output)")
        }
    }

    func volumes(_ host: Host) async throws -> [JSON] { try await DataTests().volumes(host) }

    /// The volume that holds a service's data, other than those set aside and the files that travel with it.
    func volume(of service: String, _ host: Host) async throws -> JSON {
        try await awaited("a volume of p/\(service)", within: Self.slow) {
            try await volumes(host).first {
                $0["used_by"].strings.contains("p/\(service)")
                    && $0["volume"].text?.contains(/^p\/file-[0-9a-f]{16}$/) == false
            }
        }
    }

    func home(of service: String, _ host: Host) async throws -> Host {
        let name = try await volume(of: service, host)["host"].text
        return try #require(hosts.first { $0.name == name })
    }

    /// Renews a service's copy, and waits until all hosts know of it.
    ///
    /// - Returns: the host that has it.
    @discardableResult
    func copy(_ service: String, from host: Host) async throws -> Host {
        let name = try #require(try await volume(of: service, host)["volume"].text)
        let begin = Int(Date().timeIntervalSince1970)
        let holder = try await awaited("a copy of \(name)", within: Self.slow) {
            let copied = try await outcome(host, ["volume", "copy", "--json", name])
            return copied.isSuccess ? try JSON(parsing: copied.output)["hosts"].strings.first : nil
        }
        for viewer in hosts {
            try await eventually("\(viewer.name) to hear of the copy", within: Self.slow) {
                try await volume(of: service, viewer)["copies"].list.contains { copy in
                    let time = ISO8601DateFormatter().date(from: copy["time"].text ?? "") ?? .distantPast
                    return copy["host"].text == holder && Int(time.timeIntervalSince1970) >= begin
                }
            }
        }
        return try #require(hosts.first { $0.name == holder })
    }

    /// The lines of `mesh check` about a host's loss, by workload.
    func forecast(losing lost: Host, on host: Host) async throws -> [String: JSON] {
        let lines = try JSON(parsing: try await outcome(host, ["check", "--json"]).output)["forecast"].list
        return Dictionary(
            uniqueKeysWithValues: lines.filter { $0["lost"].text == lost.name }.map {
                ($0["workload"].text ?? "", $0)
            })
    }

    /// The screen of `mesh ps`, once it has this text.
    func screen(_ host: Host, with text: String) async throws -> String {
        try await awaited("\(host.name) to show \"\(text)\"", within: Self.slow) {
            let screen = try await outcome(host, ["ps"]).output
            return screen.contains(text) ? screen : nil
        }
    }

    /// Types the first command on a screen that begins with these words.
    @discardableResult
    func follow(_ words: String, on screen: String, at host: Host) async throws -> String {
        let line = try #require(
            screen.split(separator: "\n").first { $0.contains(": " + words) }, "\(screen)")
        let command = line[try #require(line.range(of: words)).lowerBound...].split(separator: " ")
        let outcome = try await outcome(host, command.dropFirst().map(String.init))
        try #require(outcome.isSuccess, "\(command): \(outcome)")
        return outcome.output + outcome.error
    }

    /// The rows in the volumes that a host has set aside.
    func rowsAside(on host: Host) -> [String] {
        let directory = host.mesh.state + "/volumes/p"
        return ((try? FileManager.default.contentsOfDirectory(atPath: directory)) ?? []).sorted()
            .filter { $0.contains("@") }
            .compactMap { try? String(contentsOfFile: "\(directory)/\($0)/rows", encoding: .utf8) }
    }
}
