import ConfigFiles
import HostSupport
import SidecarProtocol

/// Parses a file of guest tokens, one per line. Errors quote at most one invalid character of the file, because they end up in a
/// container's log.
enum GuestTokenFile {
    static let bytesMaximum: Int = 16_384

    static func read(_ path: String) throws(CommandError) -> [GuestToken] {
        try parse(FileContent.read(path, atMost: bytesMaximum + 1), path)
    }

    static func parse(_ bytes: [UInt8], _ path: String) throws(CommandError) -> [GuestToken] {
        let fix: String = "save the token that mesh invite --guests prints in this file"
        guard bytes.count <= bytesMaximum, let utf8 = try? TextFileNormalizer.convertToUTF8(bytes) else {
            throw CommandError("\(path) is not a text file of at most \(bytesMaximum) bytes", fix: fix)
        }
        var tokens: [GuestToken] = []
        // An editor or a terminal may have wrapped a token over several lines.
        var unfinished: String = ""
        let lines: [Substring] = String(decoding: utf8, as: UTF8.self).split(
            omittingEmptySubsequences: false, whereSeparator: \.isNewline)
        for (index, line) in lines.enumerated() {
            let text: String = unfinished + line.prefix { $0 != "#" }
            let code: JoinToken
            do throws(JoinTokenTextError) { code = try JoinToken(typed: text) } catch {
                switch error {
                case .empty: continue
                case .incomplete:
                    unfinished = text
                    continue
                case .mistyped(let group, _):
                    throw CommandError(
                        "\(path):\(index + 1): the token is mistyped in group \(group)", fix: fix)
                default:
                    throw CommandError(
                        "\(path):\(index + 1): \(JoinTokenInput.commandError(for: error).what)", fix: fix)
                }
            }
            do throws(CommandError) { tokens.append(try GuestToken(code, line: line)) } catch {
                throw CommandError("\(path):\(index + 1): \(error.what)", fix: fix)
            }
            unfinished = ""
        }
        guard unfinished.isEmpty else {
            throw CommandError("\(path) ends with an incomplete token", fix: fix)
        }
        guard !tokens.isEmpty else { throw CommandError("\(path) contains no token", fix: fix) }
        guard tokens.allSatisfy(\.code.isForGuests) else {
            throw CommandError("\(path) contains a token for hosts, not for guests", fix: fix)
        }
        return tokens
    }
}
