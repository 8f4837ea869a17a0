// Reads the join token, which may be given as one argument or several, and may continue on standard input.

import Glibc
import HostSupport
import SidecarProtocol
import SystemIO

enum JoinTokenPurpose { case hosts, guests, pools }

enum JoinTokenInput {
    /// Reads and parses a join token.
    ///
    /// - Parameters:
    ///   - words: the command-line arguments. If empty, the token is read from standard input.
    ///   - purpose: `pools` to accept only a token for a link; otherwise, only a token for hosts or guests is accepted.
    /// - Returns: the token, and the whole text, which may end with a guest token's extra addresses.
    static func read(_ words: [String], for purpose: JoinTokenPurpose = .hosts) throws(CommandError) -> (
        code: JoinToken, text: String
    ) {
        let (code, text) = try readAnyToken(
            words, from: purpose == .pools ? "mesh pool invite" : "mesh invite")
        guard code.isForPools == (purpose == .pools) else {
            throw code.isForPools
                ? CommandError(
                    "this token links two pools, and admits no host", fix: "pass it to mesh pool link")
                : CommandError(
                    "this token admits a host or a guest, and links no pools",
                    fix: "pass it to mesh join, or create a token with mesh pool invite")
        }
        return (code, text)
    }

    /// - Parameter source: the command that prints the token, for messages.
    private static func readAnyToken(_ words: [String], from source: String) throws(CommandError) -> (
        code: JoinToken, text: String
    ) {
        var words = words[...]
        // Skip a leading prompt and command name, in case the user pasted the whole command.
        while let first = words.first, ["$", "#", "sudo", "mesh", "join", "pool", "link"].contains(first) {
            words = words.dropFirst()
        }
        var text = words.joined(separator: " ")
        if text.isEmpty, isatty(STDIN_FILENO) == 1 {
            StandardError.write("Enter the token that \(source) printed on the other host:\n")
        }
        while true {
            do throws(JoinTokenTextError) {
                return (try JoinToken(typed: String(text.prefix { $0 != "#" })), text)
            } catch {
                // Read the rest of an incomplete token from standard input, because a shell uses only the first pasted line as
                // the command.
                let isUnfinished =
                    switch error {
                    case .empty, .incomplete: true
                    default: false
                    }
                guard isUnfinished,
                    let more = readMoreFromStandardInput(tokenBeganInArguments: !words.isEmpty)
                else {
                    throw commandError(for: error, from: source)
                }
                text += more
            }
        }
    }

    /// Reads more text from standard input. Returns nil at end of input, or if the token began on the command line and no input
    /// is pending.
    private static func readMoreFromStandardInput(tokenBeganInArguments isBegun: Bool) -> String? {
        guard Poll.wait(for: .input(STDIN_FILENO), milliseconds: isBegun ? 200 : -1) == .ready else {
            return nil
        }
        var buffer = [UInt8](repeating: 0, count: 4096)
        let count = Glibc.read(STDIN_FILENO, &buffer, buffer.count)
        return count > 0 ? " " + String(decoding: buffer[..<count], as: UTF8.self) : nil
    }

    static func commandError(for error: JoinTokenTextError, from source: String = "mesh invite")
        -> CommandError
    {
        switch error {
        case .empty:
            CommandError(
                "no join token was given", fix: "pass the token that \(source) printed")
        case .foreign(let character):
            CommandError(
                "the token contains the invalid character \"\(character)\"",
                fix: "copy the last line that \(source) printed"
            )
        case .incomplete(let missing?):
            CommandError(
                "\(missing) characters are missing at the end of the token", fix: "copy the whole token")
        case .incomplete(nil): CommandError("the token is incomplete", fix: "copy the whole token")
        case .tooLong(let count):
            CommandError(
                "the token is \(count) characters too long", fix: "paste it only once, with nothing after it")
        case .mistyped(let group, let text):
            CommandError("the token is mistyped in group \(group), \"\(text)\"", fix: "check that group")
        case .wrong:
            CommandError("the token is mistyped in several places", fix: "check it, or copy and paste it")
        case .laterVersion:
            CommandError(
                "this is not a join token, or it is from a later version of mesh",
                fix: "copy the last line that \(source) printed")
        }
    }
}
