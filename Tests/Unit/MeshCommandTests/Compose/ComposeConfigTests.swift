import Applications
import Foundation
import Orders
import Testing

@testable import ConfigFiles

/// A file, and what Debian's `docker-compose config` makes of it, have to be planned alike: so variables, merging,
/// anchors and short forms are read as compose reads them.
@Suite("docker-compose config")
struct ComposeConfigTests {
    private struct Answer: Decodable {
        var config: String?
        var error: String?
    }

    /// Files that docker-compose 1.29 reads differently from its successor, whose reading is taken here.
    private static let differences = [
        "omniroute.yaml": "it replaces no variable in the default of another one",
        "erpnext-v16.yaml": "it leaves $$ as it is in the default of a variable",
        "openinary.yaml": "it replaces no variable in the default of another one",
        "ampache.yaml": "it takes a volume without a source for the file's own folder",
        "bazarr.yaml": "it takes a volume without a source for the file's own folder",
        "plex.yaml": "it takes a volume without a source for the file's own folder",
        "openobserve.yaml": "it takes a volume without a target",
    ]

    @Test(
        "plans each real file as the file itself is planned, with variables and without",
        arguments: [false, true])
    func alike(hasVariables: Bool) throws {
        let files = ComposeCorpusTests.files
        guard !files.isEmpty else { return }
        guard FileManager.default.fileExists(atPath: "/usr/lib/python3/dist-packages/compose") else {
            return print("SKIPPED: docker-compose isn't installed: Scripts/dependencies test-all brings it")
        }
        let orders = try files.map { path -> (path: String, variables: [String: String]) in
            let text = try String(contentsOfFile: path, encoding: .utf8)
            let names = text.matches(of: /\$\{?([A-Za-z_][A-Za-z0-9_]*)/).map { String($0.output.1) }
            return (path, hasVariables ? Dictionary(names.map { ($0, "7001") }) { first, _ in first } : [:])
        }
        let answers = try ComposeConfigTests.answers(orders)
        try #require(answers.count == files.count)
        var compared = 0
        for (order, answer) in zip(orders, answers) {
            let name = URL(filePath: order.path).lastPathComponent
            guard let config = answer.config, ComposeConfigTests.differences[name] == nil else { continue }
            let own = try ComposeCorpusTests.plan(order.path, variables: order.variables)
            let other = try ComposeCorpusTests.plan(order.path, variables: order.variables) { path in
                path == order.path ? Array(config.utf8) : nil
            }
            compared += 1
            #expect(summary(own) == summary(other), "\(order.path)")
        }
        print("compared with docker-compose config: \(compared) of \(files.count) files")
        #expect(compared * 20 > files.count * 17)
    }

    /// Each workload's configuration, a line each, in one order.
    private func summary(_ plan: ComposePlan) -> [String] {
        plan.workloads.flatMap { workload in
            ConfigYAMLWriter.configFileText(workload.configuration).split(separator: "\n").map {
                "\(workload.service) \($0)"
            }
                + ["\(workload.service) \(String(describing: workload.stopTimeout)) \(workload.limits)"]
        }.sorted()
    }

    private static func answers(_ orders: [(path: String, variables: [String: String])]) throws -> [Answer] {
        let process = Process()
        process.executableURL = URL(filePath: "/usr/bin/python3")
        process.arguments = [
            URL(filePath: #filePath).deletingLastPathComponent().appending(path: "compose-config.py").path
        ]
        let orderFile = FileManager.default.temporaryDirectory.appending(path: "compose-\(UUID().uuidString)")
        defer { try? FileManager.default.removeItem(at: orderFile) }
        // As the plans that it is compared with have it.
        process.environment = ["HOME": "/", "PATH": "/usr/bin:/bin"]
        var lines = Data()
        for order in orders {
            lines += try JSONSerialization.data(
                withJSONObject: ["path": order.path, "variables": order.variables], options: [])
            lines.append(UInt8(ascii: "\n"))
        }
        try lines.write(to: orderFile)
        process.standardInput = try FileHandle(forReadingFrom: orderFile)
        let output = Pipe()
        process.standardOutput = output
        try process.run()
        let data = output.fileHandleForReading.readDataToEndOfFile()
        process.waitUntilExit()
        return try data.split(separator: UInt8(ascii: "\n")).map {
            try JSONDecoder().decode(Answer.self, from: $0)
        }
    }
}
