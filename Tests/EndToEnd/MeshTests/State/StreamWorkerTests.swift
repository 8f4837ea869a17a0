import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Consumer groups, by real workers", .scheduled(.busy))
struct StreamWorkerTests {
    /// A worker as redis-py's users write one. `dies` and `hangs` take entries, and never acknowledge them.
    private static let worker = """
        import os, redis, signal, sys, time
        name, store = sys.argv[1], redis.Redis("state.mesh", 6379, decode_responses=True)
        while not store.exists("start:" + name):
            time.sleep(0.05)
        try:
            store.xgroup_create("jobs", "workers", 0, mkstream=True)
        except redis.ResponseError as error:
            assert "BUSYGROUP" in str(error), error
        while True:
            jobs = store.xautoclaim("jobs", "workers", name, 300)[1] if name == "works" else []
            for _, entries in store.xreadgroup("workers", name, {"jobs": ">"}, count=3, block=200):
                jobs += entries
            if jobs and name == "dies":
                os.kill(os.getpid(), signal.SIGKILL)
            if jobs and name == "hangs":
                time.sleep(600)
            for id, job in jobs:
                store.pipeline().sadd("done", job["n"]).xack("jobs", "workers", id).execute()
        """

    @Test(
        "every job is completed although a consumer and a replica are killed while holding jobs",
        arguments: [false, true])
    func killed(isStrong: Bool) async throws {
        try await Mesh.with(Setting(.veth, .ordinary)) { mesh in
            try Skip.unlessInstalled("redis-cli")
            try Skip.unlessPython("redis")
            let program = try mesh.python("worker", Self.worker).joined(separator: " ")
            func replica(_ script: String) throws -> Running {
                let options = ["--name", "app", "--consistency", isStrong ? "strong" : "eventual", "--join"]
                return try mesh.start(["mesh-launch"] + options + ["--", "sh", "-c", script], as: "app")
            }
            let shell = try ReplicaShell(mesh, isStrong: isStrong)
            try await shell.comes("set first 1", to: "OK")
            let victim = try replica("\(program) dies; \(program) hangs")
            _ = try replica("\(program) works")
            try await eventually("three replicas") {
                isStrong
                    ? try await shell.fact("raft_voters", of: "raft").split(separator: ",").count == 3
                    : try await shell.fact("crdt_peers") == "2"
            }
            func add(_ jobs: ClosedRange<Int>) async throws {
                let script =
                    "for n = \(jobs.lowerBound), \(jobs.upperBound) do redis.call(\"xadd\", \"jobs\", \"*\", \"n\", n) end"
                #expect(try await shell.ask("eval '\(script)' 0") == "")
            }
            try await add(1...20)
            _ = try await shell.ask("mset start:dies 1 start:hangs 1")
            try await shell.comes("xpending jobs workers | tail -n 4", to: "dies\n3\nhangs\n3")
            victim.process.signal(SIGKILL)
            _ = try await shell.ask("set start:works 1")
            try await shell.comes("scard done", to: "20")
            try await add(21...40)
            try await shell.comes("scard done", to: "40")

            // The killed replica comes back in its directory, and agrees.
            let again = try ReplicaShell(mesh, isStrong: isStrong)
            try await again.comes("scard done", to: "40")
            try await again.comes("xpending jobs workers", to: "0")
            #expect(try await again.ask("xinfo groups jobs | tail -n 4") == "entries-read\n40\nlag\n0")
            #expect(try await again.ask("xreadgroup group workers late streams jobs '>'") == "")
        }
    }
}
