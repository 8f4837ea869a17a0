// The domain's private certificate authority, for names that no public authority certifies. Hosts share its root, and each host
// signs its own certificates.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package enum PrivateSiteAuthority {
    /// The maximum number of names per certificate. Names are batched because each certificate requires running openssl.
    private static let namesMaximum = 100
    private static let request = ["req", "-x509", "-new", "-config", "/dev/null"]
    private static let generationShift: UInt64 = 52

    /// Creates a root certificate. A root that replaces another gets the next generation number, and so outranks the replaced
    /// root. Of two roots with the same number, the older one is used, because clients may already trust it.
    ///
    /// - Parameter former: the root that the new root replaces.
    package static func makeRoot(replacing former: SharedSiteCredentialRecord? = nil, _ paths: MeshPaths)
        throws
        -> SharedSiteCredentialRecord
    {
        let scratch = try ScratchDirectory(paths)
        var record = SharedSiteCredentialRecord(.authority)
        let age =
            1 << generationShift - UInt64(clamping: WallTime.current().milliseconds) * 1_000
            - .random(in: 1..<1_000)
        record.rank = (former.map { $0.rank >> generationShift + 1 } ?? 0) << generationShift + age
        record.key = try SiteExternalProgram.generateP256Key()
        record.certificate = try SiteExternalProgram.runOpenSSL(
            arguments: request + [
                "-key", try scratch.write(record.key, to: "key"), "-days", "7300",
                "-subj", "/O=mesh/CN=mesh sites \(String(record.rank, radix: 16))",
                "-addext", "basicConstraints=critical,CA:TRUE,pathlen:0", "-addext",
                "keyUsage=critical,keyCertSign",
                "-addext", "subjectKeyIdentifier=hash",
            ])
        try record.setValidityFromCertificate()
        return record
    }

    /// Returns certificates that cover `names`. They are cached on this host until they are due for renewal, or until their names
    /// or the root change.
    static func cachedOrNewCertificates(
        for names: [String], by root: SharedSiteCredentialRecord, _ paths: MeshPaths
    ) throws
        -> [SharedSiteCredentialRecord]
    {
        let directory = paths.sitesDirectory + "/own"
        try PrivateDirectory.createWithParents(directory, inStateDirectoryOf: paths)
        var (found, files) = ([SharedSiteCredentialRecord](), Set<String>())
        for start in stride(from: 0, to: names.count, by: namesMaximum) {
            let part = Array(names[start...].prefix(namesMaximum))
            let file = SHA256.hash(Array("\(root.rank) \(part)".utf8)).prefix(12).hex
            files.insert(file)
            let kept = (try? CBOR(canonical: try FileContent.read("\(directory)/\(file)", atMost: 1 << 20)))
                .flatMap { SharedSiteCredentialRecord($0) }
            if let kept, (kept.begin..<max(kept.begin, kept.renewsAt)).contains(WallTime.currentSeconds()) {
                found.append(kept)
                continue
            }
            found.append(try issueCertificate(for: part, by: root, paths))
            try KeyFiles.writeAtomically("\(directory)/\(file)", found[found.count - 1].cbor.encoded())
        }
        for file in FileBytes.entryNames(inDirectory: directory) where !files.contains(file) {
            unlink("\(directory)/\(file)")
        }
        return found
    }

    private static func issueCertificate(
        for names: [String], by root: SharedSiteCredentialRecord, _ paths: MeshPaths
    ) throws
        -> SharedSiteCredentialRecord
    {
        let scratch = try ScratchDirectory(paths)
        var record = SharedSiteCredentialRecord(.certificate)
        record.key = try SiteExternalProgram.generateP256Key()
        record.certificate = try SiteExternalProgram.runOpenSSL(
            arguments: request + [
                "-key", try scratch.write(record.key, to: "key"), "-days", "90", "-subj", "/O=mesh",
                "-CA", try scratch.write(root.certificate, to: "root"), "-CAkey",
                try scratch.write(root.key, to: "root.key"),
                "-addext", "subjectAltName=" + names.map { "DNS:" + $0 }.joined(separator: ","),
                "-addext", "extendedKeyUsage=serverAuth", "-addext", "keyUsage=critical,digitalSignature",
                "-addext", "authorityKeyIdentifier=keyid",
            ])
        try record.setValidityFromCertificate()
        return record
    }
}

extension SharedSiteCredentialRecord {
    mutating func setValidityFromCertificate() throws {
        guard let facts = X509Summary(pem: certificate), facts.begin < facts.end else {
            throw CommandError("cannot read the new certificate", fix: "try again")
        }
        begin = facts.begin
        end = facts.end
    }
}
