import Primitives
import Testing

@testable import Identity
@testable import Workloads

@Suite struct NeedTests {
    private func name(_ text: String) -> WorkloadName { try! WorkloadName(namespace: "default", name: text) }

    private func circle(_ needs: [String: [String]]) -> [String]? {
        var all: [WorkloadName: [Need]] = [:]
        for (from, targets) in needs {
            all[name(from)] = targets.map { Need(workload: name($0), condition: .started) }
        }
        return Need.circle(among: all)?.map(\.name)
    }

    @Test("a circle is found with its names alone, and a way that joins again is none")
    func circles() {
        #expect(circle([:]) == nil)
        #expect(circle(["a": ["b", "c"], "b": ["d"], "c": ["d"], "d": ["gone"]]) == nil)
        #expect(circle(["a": ["a"]]) == ["a"])
        #expect(circle(["a": ["b"], "b": ["x", "c"], "c": ["d"], "d": ["b"], "x": []]) == ["b", "c", "d"])
        // Long ones cost no stack.
        var long = Dictionary(uniqueKeysWithValues: (0..<4_000).map { ("n\($0)", ["n\($0 + 1)"]) })
        #expect(circle(long) == nil)
        long["n4000"] = ["n0"]
        #expect(circle(long)?.count == 4_001)
    }

    @Test("needs are read in docker's words, too, and those that aren't known name the right ones")
    func grammar() throws {
        for (text, condition) in [
            ("db", Need.Condition.started), ("db:healthy", .healthy),
            ("default/db:service_healthy", .healthy),
            ("db:service_completed_successfully", .completed),
        ] {
            let need = try ConfigurationGrammar.need(text, namespace: "default")
            #expect(need == Need(workload: name("db"), condition: condition))
            #expect(try Need(need.item) == need)
            #expect(try ConfigurationGrammar.need(need.spelling, namespace: "other") == need)
        }
        for text in ["db:ready", "a/b/c", "", ":healthy"] {
            #expect(throws: ConfigurationError.self, "\(text)") {
                try ConfigurationGrammar.need(text, namespace: "default")
            }
        }
        #expect(try ConfigurationGrammar.restart("no") == .never)
        #expect(try ConfigurationGrammar.restart("unless-stopped") == .always)
        #expect(throws: ConfigurationError.self) { try ConfigurationGrammar.restart("on-failure:5") }
    }
}
