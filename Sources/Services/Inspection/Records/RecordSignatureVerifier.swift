// Checks who signed the lines of a records file, and whether enough of them are signed.
//
// Theory of operation
//
//   A signature line signs the previous line's chain hash, and so all earlier lines, with the key of the
//   certificate that it carries. It is valid if the signature verifies, the certificate names the instance that
//   owns the file, and the trust domain trusted the certificate when the line was written. The identity that
//   reported the preceding flows must be the identity that signs. A sidecar that has its key signs after at most
//   `Limits.recordSignatureLines` lines, so a longer unsigned run is reported.

import HostSupport
import Identity
import Primitives
import SidecarProtocol

package struct RecordSignatureVerifier {
    package enum ProblemKind: String {
        /// The signature doesn't match its certificate's key, or doesn't cover the preceding lines.
        case badSignature = "bad-signature"
        /// A required signature is missing.
        case unsigned
        /// The signature is for another instance, or the signer isn't the identity that reported the records.
        case otherSigner = "other-signer"
        /// The trust domain doesn't trust the certificate.
        case untrusted
    }

    package struct Finding {
        package let file: Int
        package let line: Int
        package let kind: ProblemKind
        package let what: String
    }

    package private(set) var findings: [Finding] = []
    package private(set) var findingCount = 0
    /// The number of valid signatures.
    package private(set) var count = 0
    /// The identities that signed, in order of appearance. `serials` lists the certificates' serial numbers likewise.
    package private(set) var signers: [String] = []
    package private(set) var serials: [UInt64] = []
    /// The number of lines after the last signature.
    package private(set) var unsignedTail = 0
    /// Whether the last line is the signature that marks a clean exit of the sidecar.
    package private(set) var isEnded = false

    /// The trust bundles that verify signers: the trust domain's, and any that the user has specified. May be empty.
    private let bundles: [TrustBundle]
    private let instance: String
    private let mayLackBeginning: Bool
    private var isFirstLine = true
    /// The workloads that reported flows since the last signature line.
    private var tellers: Set<String> = []
    private var lastTeller: [UInt8] = []
    private var certificates: [[String]: Result<CertificateChain, CertificateError>] = [:]

    /// - Parameter instance: the instance id from the name of the records file. If it has the length of a full id, each signature
    ///   must name this instance.
    package init(bundles: [TrustBundle], instance: String, mayLackBeginning: Bool) {
        self.bundles = bundles
        self.instance = instance
        self.mayLackBeginning = mayLackBeginning
    }

    package var hasTrustBundle: Bool { !bundles.isEmpty }

    /// Checks the next line of the file.
    ///
    /// - Parameter chain: the previous line's hash, or zeros if there is none.
    package mutating func verifyLine(
        _ line: UnsafeRawBufferPointer, _ end: FileLineScanner.LineEnding, after chain: [UInt8], file: Int,
        number: Int
    ) {
        guard end == .newline else { return }
        defer { isFirstLine = false }
        if FlowRecordLine.isSignatureLine(line) {
            return verifySignatureLine(Array(line), after: chain, file, number)
        }
        isEnded = false
        if isFirstLine, !mayLackBeginning, hasTrustBundle {
            recordFinding(
                .unsigned, file, number,
                "the records don't start with a signature, as a sidecar's records always do")
        }
        guard RecordChainVerifier.splitBodyAndHash(line) != nil else { return }
        unsignedTail += 1
        if unsignedTail == Limits.recordSignatureLines + 1 {
            recordFinding(
                .unsigned, file, number,
                "no signature covers the previous \(Limits.recordSignatureLines) lines: the signature was"
                    + " removed, or the lines weren't written by a sidecar")
        }
        collectRecordReporter(line)
    }

    private mutating func recordFinding(_ kind: ProblemKind, _ file: Int, _ line: Int, _ what: String) {
        findingCount += 1
        guard findings.count < RecordChainVerifier.breaksMaximum else { return }
        findings.append(Finding(file: file, line: line, kind: kind, what: what))
    }

    // MARK: Records

    /// Adds the workload that reported this flow record to `tellers`. Consecutive records nearly always have the same reporter,
    /// so the name's raw bytes are first compared with the previous name.
    private mutating func collectRecordReporter(_ line: UnsafeRawBufferPointer) {
        guard let record = FlowRecordLine(line) else { return }
        let range =
            record.bytes[record.direction].first == UInt8(ascii: "i") ? record.destination : record.source
        if record.bytes[range].elementsEqual(lastTeller) { return }
        lastTeller = Array(record.bytes[range])
        tellers.insert(record.text(range))
    }

    // MARK: Signature lines

    private mutating func verifySignatureLine(
        _ line: [UInt8], after chain: [UInt8], _ file: Int, _ number: Int
    ) {
        defer {
            unsignedTail = 0
            tellers = []
            lastTeller = []
        }
        guard
            let (statement, signature, texts) = RecordSignatureVerifier.parseSignatureLine(line, after: chain)
        else {
            return recordFinding(.badSignature, file, number, "the signature line is malformed")
        }
        let made: CertificateChain
        switch certificateChain(texts) {
        case .success(let chain): made = chain
        case .failure(let error):
            return recordFinding(.badSignature, file, number, "invalid signing certificate: \(error)")
        }
        guard statement.isValid(signature: signature, by: made.leaf.signingKey) else {
            return recordFinding(
                .badSignature, file, number,
                "the signature doesn't match these lines or the certificate's key")
        }
        guard isSignedByExpectedInstance(statement, made.leaf) else {
            return recordFinding(
                .otherSigner, file, number,
                "the signature is for instance \(made.leaf.instance?.description.prefix(16) ?? "-"), but the"
                    + " records belong to instance \(instance.prefix(16))")
        }
        guard let identity = verifySigner(made, at: statement.time, file, number) else { return }
        for teller in tellers.sorted() where teller != identity {
            recordFinding(
                .otherSigner, file, number,
                "the preceding records were reported by \(teller) but signed by \(identity)")
        }
        count += 1
        isEnded = statement.mark == .end
        if signers.last != identity { signers.append(identity) }
        if serials.last != made.leaf.serial { serials.append(made.leaf.serial) }
    }

    private func isSignedByExpectedInstance(_ statement: FlowLogSignedStatement, _ leaf: Certificate) -> Bool
    {
        guard leaf.instance == statement.instance else { return false }
        return instance.utf8.count != 32 || statement.instance.description == instance
    }

    /// Returns the signer's identity. If the domain didn't trust the signer at `time`, records a finding and returns nil.
    private mutating func verifySigner(
        _ chain: CertificateChain, at time: WallTime, _ file: Int, _ number: Int
    ) -> String? {
        guard hasTrustBundle else { return chain.leaf.identity?.description ?? "nobody" }
        // Accept a signature made up to one signing interval after the certificate expired. The expiry closes the workload's
        // connections, and their records are written and signed afterwards.
        let skew = Limits.peerClockSkew + Limits.recordSignatureInterval
        var failure: TrustError?
        for bundle in bundles {
            do throws(TrustError) {
                return try bundle.verify(chain, at: time, skew: skew).identity.description
            } catch { failure = failure ?? error }
        }
        recordFinding(
            .untrusted, file, number,
            "cannot verify the signer: \(failure.map { "\($0)" } ?? "no trust domain"); if the domain's"
                + " roots have changed since, pass the trust bundle from that time with --bundle")
        return nil
    }

    private mutating func certificateChain(
        _ texts: [String]
    ) -> Result<CertificateChain, CertificateError> {
        if let known = certificates[texts] { return known }
        let made: Result<CertificateChain, CertificateError>
        do throws(CertificateError) {
            guard texts.count == 2, let leaf = [UInt8](hex: texts[0]), let issuer = [UInt8](hex: texts[1])
            else { throw .invalid(field: "encoding") }
            made = .success(
                CertificateChain(
                    leaf: try Certificate(canonical: leaf), issuer: try Certificate(canonical: issuer)))
        } catch { made = .failure(error) }
        // Bound the cache. A sidecar normally renews its certificate twice an hour, so this limit covers about 85 days of records.
        if certificates.count < 4096 { certificates[texts] = made }
        return made
    }

    private static func parseSignatureLine(
        _ line: [UInt8], after chain: [UInt8]
    ) -> (statement: FlowLogSignedStatement, signature: [UInt8], certificates: [String])? {
        guard let json = JSON(parsing: line),
            let mark = json["mark"].text.flatMap(FlowLogSignedStatement.SigningReason.init(rawValue:)),
            let instance = json["instance"].text.flatMap({ [UInt8](hex: $0) }).flatMap(InstanceID.init),
            let incarnation = json["incarnation"].integer.flatMap({ UInt64(exactly: $0) }),
            let time = json["time"].text.flatMap(WallTime.milliseconds(rfc3339:)),
            let signature = json["signature"].text.flatMap({ [UInt8](hex: $0) })
        else { return nil }
        let statement = FlowLogSignedStatement(
            mark: mark, instance: instance, incarnation: incarnation,
            time: WallTime(milliseconds: Int64(time)), chain: chain)
        return (statement, signature, json["certificates"].list.compactMap(\.text))
    }
}
