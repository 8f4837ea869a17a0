// Hosts of an ordinary user's domain, with a service that writes to SQLite in the volume `bank/data`.

import Foundation
import Glibc
import Testing

@testable import Harness

struct LedgerHosts {
    static let slow = Duration.seconds(120)

    /// Beside the ledger, each run notes its own name in /out/runs.
    private static let program = """
        read -r run </proc/sys/kernel/random/uuid
        while :; do echo $run >>/out/runs; sleep 0.1; done &
        sh /ledger & ledger=$!
        trap 'kill $ledger; wait $ledger; exit 0' TERM
        wait

        """

    let hosts: [Host]
    /// The directory in which the service acknowledges rows.
    let out: String

    /// Starts the service on the first host.
    ///
    /// - Parameter settings: of the service's `x-mesh`.
    init(_ hosts: [Host], settings: String) async throws {
        self.hosts = hosts
        let first = hosts[0]
        out = try NetworkShare.directory()
        let image = try await Ledger.image(first.mesh, rests: true)
        try first.mesh.write(Self.program, to: out + "/program")
        try first.mesh.write(
            """
            name: bank
            x-mesh: {shared: ["\(out)"]}
            services:
              ledger:
                image: ledger
                command: [sh, /out/program]
                restart: "no"
                stop_grace_period: 5m
                volumes: [data:/data, "\(out):/out"]
                x-mesh: {\(settings)}
            volumes: {data: {}}

            """, to: "compose.yaml")
        try await type(first, "image", "import", image, "ledger")
        try await type(first, "apply", "--invite", "1", "compose.yaml")
        try await grows()
    }

    func start(_ host: Host, _ words: [String]) throws -> Running {
        try host.start(["mesh"] + words, as: words[0])
    }

    func outcome(_ host: Host, _ words: String...) async throws -> Outcome {
        try await start(host, words).outcome(within: Self.slow)
    }

    @discardableResult
    func type(_ host: Host, _ words: String...) async throws -> String {
        let outcome = try await start(host, words).outcome(within: Self.slow)
        try #require(outcome.isSuccess, "\(words): \(outcome)")
        return outcome.output
    }

    func join(_ guest: Host, mayRun names: String = "*/*") async throws {
        let invited = try await type(hosts[0], "invite", "--may-run", names)
        let code = try #require(invited.split(whereSeparator: \.isWhitespace).last)
        try await type(guest, "join", "--host", guest.name, String(code))
        try await hears(guest, on: hosts[0])
        try await hears(hosts[0], on: guest)
    }

    func hears(_ other: Host, on host: Host) async throws {
        try await eventually("\(host.name) to hear \(other.name)", within: Self.slow) {
            let lines = try await outcome(host, "why", "bank/ledger").output.split(separator: "\n")
            let line = lines.first { $0.hasPrefix("bank/ledger: \(other.name) ") }
            return line?.hasSuffix("is not responding") == false
        }
    }

    /// The volume's line of `mesh volume list`.
    func volume(on host: Host) async throws -> JSON {
        let list = try JSON(parsing: try await type(host, "volume", "list", "--json"))
        return (list["elsewhere"].list + list["volumes"].list).first { $0["volume"].text == "bank/data" }
            ?? list
    }

    func directory(on host: Host) -> String { host.mesh.state + "/volumes/bank" }

    /// The run that wrote each line of /out/runs, without repetitions in a row.
    var runs: [String] {
        let text = (try? String(contentsOfFile: out + "/runs", encoding: .utf8)) ?? ""
        return text.split(separator: "\n").filter { $0.count == 36 }.reduce(into: []) { runs, line in
            if runs.last != String(line) { runs.append(String(line)) }
        }
    }

    func grows() async throws {
        let count = Ledger.acknowledged(in: out).count
        try await eventually("more rows", within: Self.slow) {
            Ledger.acknowledged(in: out).count > count + 1
        }
    }
}
