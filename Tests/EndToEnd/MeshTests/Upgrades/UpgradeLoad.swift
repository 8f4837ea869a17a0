// Programs that call, serve and write throughout an upgrade, and count what they lose.

import Foundation
import Testing

@testable import Harness

struct UpgradeLoad {
    static let workloads = ["web", "public", "client", "ledger"].map { "default/" + $0 }

    let script: String
    private let share: String
    private let isFull: Bool
    /// The number of programs that report counters: the caller, the three writers, and any guests' callers.
    private var reporters: Int = 4

    /// - Parameter isFull: 1,000 requests and 100 writes a second, in place of 20 and 10.
    init(isFull: Bool) throws {
        share = try NetworkShare.directory()
        self.isFull = isFull
        script = share + "/load.py"
        try Data(UpgradeLoad.source.utf8).write(to: URL(filePath: script))
    }

    /// Whether a process runs an executable with this content.
    static func runs(_ process: Int?, _ path: String) -> Bool {
        let running = try? FileHandle(forReadingAtPath: "/proc/\(process ?? 0)/exe")?.readToEnd()
        return running != nil && running == (try? FileHandle(forReadingAtPath: path)?.readToEnd())
    }

    /// None can move: on a busy machine a runner may take so long to start that its host is taken for lost.
    func configs(on host: Host) throws -> [String] {
        let serve = "command: [python3, \(script), serve]"
        return [
            try host.config(
                "web", serve, "instances: each-host", "serves: [7000]", "accepts: [client, edge]"),
            try host.config("public", serve, "hosts: [c]", "publish: [\"80:7000\"]"),
            try host.config(
                "client", "hosts: [b]", "calls: [\"web:7000\"]",
                "command: [python3, \(script), call, \(share), \"\(isFull ? 1_000 : 20)\"]"),
            try host.config(
                "ledger", "instances: each-host", "consistency: strong",
                "command: [python3, \(script), write, \(share), \"\(isFull ? 34 : 3)\"]"),
        ]
    }

    /// The sidecar of a guest that calls `web`.
    static let guestOptions = [
        "--name", "edge", "--call", "web:7000", "--publish", "127.0.0.2:7000:web:7000",
    ]

    /// Starts a further caller beside that sidecar.
    mutating func addCaller(onGuest guest: Host) throws {
        reporters += 1
        _ = try guest.start(
            ["python3", script, "call", share, isFull ? "100" : "10", "127.0.0.2"], as: "caller")
    }

    /// The counters of the callers and the three writers, by their files.
    private func counts() -> [String: JSON] {
        var found: [String: JSON] = [:]
        for name in (try? FileManager.default.contentsOfDirectory(atPath: share)) ?? []
        where name.hasSuffix(".counts") {
            found[name] = try? JSON(parsing: String(contentsOfFile: "\(share)/\(name)", encoding: .utf8))
        }
        return found
    }

    /// Waits until each has had further answers.
    func goesOn() async throws {
        let before = counts()
        try await eventually("further answers: \(counts())", within: .seconds(120)) {
            let now = counts()
            return now.count == reporters
                && now.allSatisfy { $1["answered"].number ?? 0 > (before[$0]?["answered"].number ?? 0) + 2 }
        }
    }

    func check(upgrades: Int) async throws {
        try Data().write(to: URL(filePath: share + "/stop"))
        try await eventually("the final counts: \(counts())", within: .seconds(120)) {
            counts().values.count { $0["missing"].number != nil } == reporters
        }
        for (name, counts) in counts() {
            if isFull { print(name, counts) }
            #expect(counts["refused"].number == 0 && counts["missing"].number == 0, "\(name): \(counts)")
            // The caller's sidecar, and each of the three instances that it may move to.
            #expect(counts["long"].number ?? 0 <= 4 * upgrades, "\(name): \(counts)")
        }
    }

    static let source = """
        import json, os, socket, socketserver, sys, threading, time, uuid
        counts = dict(answered=0, refused=0, reset=0, long=0)

        def echo(connection):
            connection.sendall(b"x")
            if connection.recv(1) != b"x":
                raise ConnectionResetError()

        def serve():
            class Echo(socketserver.BaseRequestHandler):
                def handle(self):
                    try:
                        while data := self.request.recv(99):
                            self.request.sendall(data)
                    except OSError:
                        pass
            socketserver.ThreadingTCPServer.request_queue_size = 1024
            socketserver.ThreadingTCPServer.daemon_threads = True
            socketserver.ThreadingTCPServer(("0.0.0.0", 7000), Echo).serve_forever()

        def once(host="web"):
            echo(socket.create_connection((host, 7000), 60))

        # Failures before the first answer are those of a start.
        def hold(host, port, say=lambda *words: print(*words, flush=True)):
            number = 0
            while True:
                is_up = False
                try:
                    with socket.create_connection((host, int(port)), 60) as connection:
                        echo(connection)
                        number, is_up = number + 1, True
                        say("connected", number)
                        while True:
                            time.sleep(0.1)
                            echo(connection)
                            say("echo")
                except OSError as error:
                    counts["long"] += is_up
                    if number:
                        say("refused" if isinstance(error, ConnectionRefusedError) else "reset")
                    time.sleep(0.05)

        def repeat(step, rate, folder):
            due = time.monotonic()
            while not os.path.exists(folder + "/stop"):
                try:
                    step()
                    counts["answered"] += 1
                except OSError as error:
                    if counts["answered"]:
                        kind = "reset" if isinstance(error, (ConnectionResetError, BrokenPipeError)) else "refused"
                        counts[kind] += 1
                        counts["last " + kind] = f"{time.strftime('%T')} {error!r}"
                due = max(due + 1 / rate, time.monotonic())
                time.sleep(max(0, due - time.monotonic()))

        def report(folder):
            path = f"{folder}/{sys.argv[1]}-{uuid.uuid4()}"
            while True:
                with open(path, "w") as file:
                    json.dump(dict(counts), file)
                os.rename(path, path + ".counts")
                time.sleep(0.2)

        def start(work, *arguments):
            thread = threading.Thread(target=work, args=arguments, daemon=True)
            thread.start()
            return thread

        def call(folder, rate, host="web"):
            def step():
                with socket.create_connection((host, 7000), 60) as connection:
                    echo(connection)
            start(hold, host, 7000, lambda *words: None)
            reporter, threads = start(report, folder), 1 + int(rate) // 100
            for thread in [start(repeat, step, int(rate) / threads, folder) for _ in range(threads)]:
                thread.join()
            counts["missing"] = 0
            reporter.join()

        def write(folder, rate):
            key, answered = uuid.uuid4(), []
            def ask(command):
                with socket.create_connection(("state.mesh", 6379), 60) as connection:
                    connection.sendall(command.encode() + b"\\r\\n")
                    answer = connection.makefile("rb").readline()
                if not answer.startswith(b":"):
                    raise ConnectionResetError(answer)
                return int(answer[1:])
            def step():
                member = str(uuid.uuid4())
                ask(f"SADD {key} {member}")
                answered.append(member)
            def count_kept(members):
                while True:
                    try:
                        ask(f"SADD {key}-asked {' '.join(members)}")
                        return ask(f"SINTERCARD 2 {key} {key}-asked")
                    except OSError:
                        time.sleep(0.1)
            reporter = start(report, folder)
            repeat(step, int(rate), folder)
            kept = [count_kept(answered[first:first + 500]) for first in range(0, len(answered), 500)]
            counts["missing"] = len(answered) - kept[-1]
            reporter.join()

        globals()[sys.argv[1]](*sys.argv[2:])

        """
}
