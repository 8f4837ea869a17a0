import SeededInput
import Testing

@testable import Deployments

@Suite struct SOPSMutationTests {
    private static let mac = "ENC[AES256_GCM,data:AA==,type:str]"
    private static let files: [(text: String, format: SOPSFile.Format?)] = [
        ("A=\(mac)\nsops_mac=\(mac)\n", .dotenv), ("A: b\r\nsops:\r\n    mac: \(mac)\r\n", .yaml),
        ("{\"A\": 1, \"sops\": {\"mac\": \"\(mac)\"}}", .json), ("[sops]\nmac    = \(mac)\n", .ini),
        ("{\"data\": \"\(mac)\", \"sops\": {\"mac\": \"\(mac)\"}}", .binary),
        ("data:\n  file: |\n    sops:\n      mac: \(mac)\n", nil), ("A=\(mac)\n", nil), ("", nil),
    ]

    @Test("files of SOPS are known by their content, and others that quote one aren't")
    func formats() {
        for (text, format) in Self.files { #expect(SOPSFile(Array(text.utf8), at: "/a")?.format == format) }
    }

    @Test("no file without SOPS's mark is taken for one")
    func mutations() throws {
        let check: @Sendable ([UInt8]) -> Void = { bytes in
            precondition(SOPSFile(bytes, at: "/a") == nil || bytes.contains("ENC[".utf8))
        }
        try Mutations.check(
            "sops", of: [("sops", check)], from: Self.files.map { Array($0.text.utf8) },
            rounds: 2_000)
    }
}
