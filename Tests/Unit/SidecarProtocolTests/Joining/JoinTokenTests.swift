import Primitives
import Testing

@testable import Identity
@testable import SidecarProtocol

@Suite("Join tokens")
struct JoinTokenTests {
    static let secret = InvitationSecret((0..<16).map { $0 * 7 + 1 })!
    private static let lan = JoinToken.Address.endpoint(Endpoint(IPAddress(v4: 0xC000_0207), 7400))

    static func code(_ addresses: [JoinToken.Address] = [lan]) throws -> JoinToken {
        JoinToken(addresses: addresses, bundle: try TrustFixture().bundle, secret: secret)
    }

    private func error(of text: String) -> JoinTokenTextError? {
        do throws(JoinTokenTextError) { _ = try JoinToken(typed: text) } catch { return error }
        return nil
    }

    @Test("every kind of place is read back, and the domain's bundle is known again")
    func reads() throws {
        let six = IPAddress(high: 0x2001_0DB8 << 32, low: 7)
        let addresses: [[JoinToken.Address]] = [
            [Self.lan], [.endpoint(Endpoint(IPAddress(v4: 1), 1)), Self.lan],
            [.endpoint(Endpoint(six, 7400)), .endpoint(Endpoint(six, 65_535))],
            [.name("a.example.org", port: 7401), Self.lan, .name("b", port: 7400)],
        ]
        for places in addresses {
            let code = try Self.code(places)
            let read = try JoinToken(typed: code.text)
            #expect(read == code && read.addresses == places && read.secret == Self.secret)
            #expect(read.matchesTrustBundle(try TrustFixture().bundle))
            #expect(!read.matchesTrustBundle(try TrustFixture(seed: 1).bundle))
        }
        #expect(try Self.code(Array(repeating: Self.lan, count: 4)).addresses.count == 3)
        #expect(try Self.code().text.count == 71)
    }

    @Test("capitals, blanks, line breaks, other dashes, look-alikes and full width don't matter")
    func forgiving() throws {
        let code = try Self.code()
        let text = code.text
        let wide = String(
            String.UnicodeScalarView(
                text.unicodeScalars.map { $0 == "-" ? $0 : Unicode.Scalar($0.value + 0xFEE0)! }))
        for typed in [
            text.uppercased(), text.replacing("-", with: " "), text.replacing("-", with: "\n"),
            text.replacing("-", with: "\r\n  "), text.replacing("-", with: ""), "  «\(text)».\n",
            text.replacing("-", with: "\u{2013}"), text.replacing("-", with: "\u{2011}"),
            text.replacing("-", with: "\u{200B}\u{A0}"), "`\(text)`", wide,
            text.replacing("0", with: "O").replacing("1", with: "l").replacing("v", with: "U"),
            text.replacing("0", with: "o").replacing("1", with: "I"),
        ] { #expect(try JoinToken(typed: typed) == code, "\(typed)") }
    }

    @Test("one wrong letter, or two exchanged, are known with their group")
    func mistyped() throws {
        let letters = Array(try Self.code().text)
        for index in letters.indices where letters[index] != "-" {
            var wrong = letters
            wrong[index] = letters[index] == "z" ? "y" : "z"
            guard case .mistyped(let group, let text)? = error(of: String(wrong)) else {
                Issue.record("\(String(wrong)): \(String(describing: error(of: String(wrong))))")
                continue
            }
            #expect(group == index / 6 + 1)
            #expect(text == String(wrong[(group * 6 - 6)..<(group * 6 - 1)]))
            guard index > 0, letters[index - 1] != "-", letters[index - 1] != letters[index] else { continue }
            var exchanged = letters
            exchanged.swapAt(index - 1, index)
            guard case .mistyped(group, _)? = error(of: String(exchanged)) else {
                Issue.record("\(String(exchanged)) isn't known as mistyped")
                continue
            }
        }
    }

    @Test("empty, truncated, overlong and foreign input each get a specific error")
    func otherwise() throws {
        let text = try Self.code().text
        #expect(error(of: "") == .empty)
        #expect(error(of: " \n-") == .empty)
        #expect(error(of: String(text.dropLast())) == .incomplete(missing: 1))
        #expect(error(of: String(text.dropLast(12))) == .incomplete(missing: 10))
        #expect(error(of: String(text.prefix(1))) == .incomplete(missing: nil))
        #expect(error(of: text + "0") == .tooLong(by: 1))
        #expect(error(of: text + text) == .tooLong(by: 60))
        #expect(error(of: text + "é") == .foreign("é"))
        #expect(error(of: "hello, world, this is no code") == .laterVersion)
        var several = Array(text)
        for index in [30, 45, 61] { several[index] = several[index] == "0" ? "9" : "0" }
        #expect(error(of: String(several)) == .wrong)
    }

    @Test("nothing that goes over a wire tells of the secret or of another invitation")
    func derived() throws {
        let other = try #require(InvitationSecret([UInt8](repeating: 1, count: 16)))
        let own = [
            Self.secret.tagKey, Self.secret.opaqueDomainID.bytes, Self.secret.proof,
            Self.secret.presharedKey.withUnsafeBytes { Array($0) },
        ]
        #expect(Set(own).count == 4)
        #expect(other.opaqueDomainID != Self.secret.opaqueDomainID && other.proof != Self.secret.proof)
        #expect(InvitationSecret([UInt8](repeating: 1, count: 15)) == nil)
    }
}
