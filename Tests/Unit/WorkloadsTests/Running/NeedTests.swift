import Primitives
import Testing

@testable import Identity
@testable import Workloads

@Suite struct NeedTests {
    private func name(_ text: String) -> WorkloadName { try! WorkloadName(namespace: "default", name: text) }

    private func circle(_ needs: [String: [String]]) -> [String]? {
        var all: [WorkloadName: [StartDependency]] = [:]
        for (from, targets) in needs {
            all[name(from)] = targets.map { StartDependency(workload: name($0), condition: .started) }
        }
        return StartDependency.findDependencyCycle(in: all)?.map(\.name)
    }

    @Test("a dependency cycle is reported with only its members, and a diamond isn't a cycle")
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
            ("db", StartDependency.Condition.started), ("db:healthy", .healthy),
            ("db:started", .started), ("db:completed", .completed), ("db:service_started", .started),
            ("default/db:service_healthy", .healthy),
            ("db:service_completed_successfully", .completed),
        ] {
            let need = try ConfigurationGrammar.parseStartDependency(text, namespace: "default")
            #expect(need == StartDependency(workload: name("db"), condition: condition))
            #expect(try StartDependency(need.item) == need)
            #expect(try ConfigurationGrammar.parseStartDependency(need.spelling, namespace: "other") == need)
        }
        for (text, what, fix) in [
            (
                "db:ready", #"unknown dependency condition "ready""#,
                "write db:started, :healthy or :completed"
            ),
            (
                "shop/cache:service_ready", #"unknown dependency condition "service_ready""#,
                "write cache:started, :healthy or :completed"
            ),
            (
                "a/b/c", #""a/b/c" is not a valid workload name"#,
                "write NAME or NAMESPACE/NAME; a workload can't wait for another pool"
            ),
        ] {
            #expect(throws: ConfigurationError(what, fix: fix)) {
                try ConfigurationGrammar.parseStartDependency(text, namespace: "default")
            }
        }
        for text in ["", ":healthy"] {
            #expect(throws: ConfigurationError.self, "\(text)") {
                try ConfigurationGrammar.parseStartDependency(text, namespace: "default")
            }
        }
        #expect(try ConfigurationGrammar.parseRestartPolicy("no") == .never)
        #expect(try ConfigurationGrammar.parseRestartPolicy("unless-stopped") == .always)
        for (text, fix) in [
            ("on-failure:5", "write on-failure; it retries indefinitely with growing delays"),
            ("sometimes", "write always, on-failure or no"),
        ] {
            #expect(throws: ConfigurationError("unknown restart policy \(text)", fix: fix)) {
                try ConfigurationGrammar.parseRestartPolicy(text)
            }
        }
    }
}
