// Encrypts the private texts in a host's status, because all other hosts store that status too. A text is private if it may quote
// a program's output or a password. A private text about a workload is encrypted for the hosts that may read that workload's
// deployment orders. If those orders must be written unencrypted, the text stays unencrypted too.

import Identity
import Primitives

extension DeploymentOrderEncryptor {
    /// The CBOR key under which a host status stores its encrypted texts. The value has one encrypted list per workload, of the
    /// form `[ [the text's number, text] ]`. Hosts that don't know this key ignore it.
    private static let textsKey: UInt64 = 182
    /// A host status has one encrypted list of texts per workload. At most this many lists are decrypted, and the rest stay encrypted.
    private static let sealsMaximum = 256
    private static let placeholder = "the reason is sealed"

    /// Encodes a host status with its private texts encrypted. `owner` returns the workload that a volume belongs to.
    package func encodeEncryptingPrivateTexts(
        _ status: HostStatus, volumeOwner owner: (String) -> WorkloadName?
    ) -> [UInt8] {
        var (status, number) = (status, UInt64(0))
        var texts: [WorkloadName?: [CBOR]] = [:]
        status.transformPrivateTexts(volumeOwner: owner) { name, text in
            number += 1
            guard !text.isEmpty, name.map(earlier.mustWriteOrdersUnencrypted) != true else { return }
            texts[name, default: []].append(.array([.unsigned(number), .text(text)]))
            text = DeploymentOrderEncryptor.placeholder
        }
        let bytes = status.encoded()
        guard !texts.isEmpty, var fields = try? CBORFields(CBOR(canonical: bytes), of: "host status")
        else { return bytes }
        let seals: [CBOR] = texts.map {
            .bytes(encryptForAuthorizedHosts(CBOR.array($0.value).encoded(), of: $0.key))
        }
        fields[DeploymentOrderEncryptor.textsKey] = .array(seals)
        return fields.item.encoded()
    }

    /// Decodes a host status, and decrypts those of its encrypted texts that this host may read. Returns nil if decoding fails.
    package func decodeSealedStatus(_ bytes: [UInt8]) -> HostStatus? {
        guard var status = try? HostStatus(canonical: bytes) else { return nil }
        var (texts, number): ([UInt64: String]?, UInt64) = (nil, 0)
        let noOwner: (String) -> WorkloadName? = { _ in nil }
        status.transformPrivateTexts(volumeOwner: noOwner) { _, text in
            number += 1
            guard text == DeploymentOrderEncryptor.placeholder else { return }
            texts = texts ?? decryptPrivateTexts(inEncodedStatus: bytes)
            text = texts?[number] ?? text
        }
        return status
    }

    private func decryptPrivateTexts(inEncodedStatus status: [UInt8]) -> [UInt64: String] {
        let fields = try? CBORFields(try CBOR(canonical: status), of: "host status")
        var texts: [UInt64: String] = [:]
        for seal in (fields?[DeploymentOrderEncryptor.textsKey]?.asArray ?? []).prefix(
            DeploymentOrderEncryptor.sealsMaximum)
        {
            let content: [UInt8] = seal.asBytes.flatMap { decryptWithAnyLocalKey($0) } ?? []
            for item in (try? CBOR(canonical: content).asArray) ?? [] {
                guard let pair = try? CBORFields(array: item, atLeast: 2) else { continue }
                texts[pair[0]?.asCounter ?? 0] = pair[1]?.asText
            }
        }
        return texts
    }
}

extension HostStatus {
    /// Calls `change` for each text in the status that may quote a program's output or a password, passing the workload that the
    /// text is about. Every host visits the texts in the same order.
    fileprivate mutating func transformPrivateTexts(
        volumeOwner owner: (String) -> WorkloadName?, _ change: (WorkloadName?, inout String) -> Void
    ) {
        for (name, var refusal) in refusals.sorted(by: { $0.key < $1.key }) where refusal.kind != .obstacle {
            change(name, &refusal.reason)
            refusals[name] = refusal
        }
        for (index, setback) in setbacks.enumerated() {
            func applyingTransform(_ original: String) -> String {
                var text = original
                change(setback.workload, &text)
                return text
            }
            switch setback.cause {
            case .ended(let text): setbacks[index].cause = .ended(applyingTransform(text))
            case .unhealthy(let text): setbacks[index].cause = .unhealthy(applyingTransform(text))
            case .notUpdated(let text): setbacks[index].cause = .notUpdated(applyingTransform(text))
            case .overridden, .orphaned, .undone: continue
            }
        }
        for index in details.volumeRecords.indices {
            let name = details.volumeRecords[index].volumes.first.flatMap(owner)
            change(name, &details.volumeRecords[index].backups.trouble)
            change(name, &details.volumeRecords[index].backups.location)
        }
    }
}
