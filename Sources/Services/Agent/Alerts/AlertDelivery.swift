// Sends one alert using curl. The address and the password are passed in an in-memory file, never as arguments.

import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import SystemIO

package enum AlertDelivery {
    package struct Failure: Error {
        let kind: AlertDeliveryFailure
        var detail = ""
        /// The delay in seconds that the receiver requested with `Retry-After`.
        var retryAfter: Int?

        package var text: String { kind.text + (detail.isEmpty ? "" : " (\(detail))") }
    }

    private static let connectSeconds = 3

    /// The entry point of the delivery process that the runner starts.
    package static func runDeliveryProcess() -> Never {
        let hex = getenv(AlertMessage.variable).map { String(cString: $0) } ?? ""
        unsetenv(AlertMessage.variable)
        guard let message = [UInt8](hex: hex).flatMap(AlertMessage.init(canonical:)) else { exit(64) }
        if message.isProbe {
            exit(isReachable(message.receiver) ? 0 : AlertDeliveryFailure.unreachable.rawValue)
        }
        do throws(Failure) { try send(message) } catch {
            let line =
                "\(WallTime.rfc3339(seconds: WallTime.currentSeconds())) \(message.receiver.label): \(error.text)"
            StandardError.write(Table.sanitized(line) + "\n")
            exit(error.kind.exitCode(retryAfter: error.retryAfter))
        }
        exit(0)
    }

    package static func send(_ message: AlertMessage, isTest: Bool = false) throws(Failure) {
        guard let curl = ProgramSearch.findExecutable("curl", directory: "/", searchPath: "") else {
            throw Failure(kind: .noCurl)
        }
        let request = AlertCurlRequest(message, isTest: isTest, at: WallTime.current())
        let file: InheritedMemoryFile
        do { file = try InheritedMemoryFile(Array(request.configuration.utf8)) } catch {
            throw Failure(kind: .other, detail: error.what)
        }
        defer { withExtendedLifetime(file) {} }
        let words = [
            curl, "--disable", "--silent", "--connect-timeout", "\(connectSeconds)", "--max-time", "20",
            "--output", "/dev/null",
            "--write-out", "%{response_code} %{size_upload} %header{retry-after}", "--config",
            file.path,
        ]
        let input = ExternalToolResult.Pipe(STDIN_FILENO) {
            _ = FileBytes.write(Array(request.body.utf8), to: $0)
        }
        guard let run = try? ExternalToolResult.run(words, through: input) else {
            throw Failure(kind: .noCurl)
        }
        let code = run.status >> 8 & 0xFF
        let figures: [Int?] =
            String(decoding: run.output, as: UTF8.self).split(separator: " ").map { Int($0) } + [
                nil, nil, nil,
            ]
        let answer: Int = figures[0] ?? 0
        guard !run.hasSucceeded || message.receiver.form != .mail && !(200..<300).contains(answer) else {
            return
        }
        let kind: AlertDeliveryFailure =
            switch code {
            case 28 where figures[1] ?? 0 > 0: .unanswered
            case 6, 7, 28: .unreachable
            case 35, 58, 59, 60, 64, 77: .tls
            case 67, 94: .login
            default: [401, 403, 530, 535].contains(answer) ? .login : answer >= 300 ? .refused : .other
            }
        throw Failure(
            kind: kind, detail: answer >= 300 ? "status \(answer)" : "curl exit code \(code)",
            retryAfter: figures[2])
    }

    private static func isReachable(_ receiver: AlertReceiver) -> Bool {
        guard let (host, port) = receiver.endpoint,
            let found = try? ResolvedAddress.resolveAll(of: host, port: port)
        else { return false }
        return found.contains { address in
            let socket = Socket.makeConnected(to: address, isBlocking: true) {
                Socket.setSendTimeout(milliseconds: connectSeconds * 1_000, on: $0)
            }
            if let socket { close(socket) }
            return socket != nil
        }
    }
}
