import Foundation
import Identity
import Primitives
import Testing
import Workloads

/// docs/reference/config.md is the tables of keys, as written by MESH_WRITE_TABLES=1.
@Suite("The table of configuration keys")
struct ConfigurationTableTests {
    @Test("docs/reference/config.md says what the tables say")
    func document() throws {
        let place = URL(filePath: #filePath).appending(path: "../../../../../docs/reference/config.md")
            .standardized
        let text = ConfigurationPage.text
        if ProcessInfo.processInfo.environment["MESH_WRITE_TABLES"] != nil {
            try text.write(to: place, atomically: true, encoding: .utf8)
        }
        #expect(
            try String(contentsOf: place, encoding: .utf8) == text,
            "run the tests once with MESH_WRITE_TABLES=1, and read what changed")
    }

    private let names = WorkloadNameContext(namespace: "default", trustDomain: nil)

    @Test("the example of every key is read, and printed as a value that reads the same")
    func examples() throws {
        for key in ConfigurationKey.all where key.form != .schema && key.form != .command {
            var read = WorkloadConfiguration(workload: try WorkloadName(namespace: "default", name: "w"))
            let before = read
            let pairs = key.example.dropFirst().dropLast().split(separator: ", ").map {
                String($0.replacing(": ", with: "="))
            }
            let isMapping = key.form == .pairs && key.example.hasPrefix("{")
            for text in isMapping ? pairs : [key.example] { try key.read(text, names, &read) }
            #expect(key.differs(before, read), "\(key.name): the example is the default")
            for other in ConfigurationKey.all where other.name != key.name {
                #expect(!other.differs(before, read), "\(key.name) changes \(other.name)")
            }
            var copy = before
            key.copy(read, &copy)
            #expect(copy == read)
            guard case .text(let text) = key.value(read) else { continue }
            var again = before
            try key.read(text, names, &again)
            #expect(again == read, "\(key.name): \(text)")
        }
        for key in NodeConfigurationKey.all { #expect(try key.read(key.example) == key.example) }
    }

    @Test("each key and each flag stands once, and a reload knows which keys it may change")
    func rows() throws {
        let keys = ConfigurationKey.all
        #expect(Set(keys.map(\.name)).count == keys.count)
        let flags = keys.compactMap(\.flag?.name) + LaunchOption.all.map(\.name)
        #expect(Set(flags).count == flags.count)
        #expect(
            Set(keys.filter { $0.change == .live }.map(\.name))
                == [
                    "names", "serves", "accepts", "calls", "egress", "publish", "publishes", "subscribes",
                    "records",
                    "otlp",
                ])
        let old = WorkloadConfiguration(workload: try WorkloadName(namespace: "default", name: "w"))
        var new = old
        new.command = ["x"]
        new.state.memory = 1 << 20
        new.records = .required
        #expect(old.changedKeysNeedingRestart(in: new) == ["memory"])
        #expect(old.changedReloadableKeys(in: new) == ["records"])
    }
}
