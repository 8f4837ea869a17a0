import Foundation
import Glibc
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Testing
import Transport
import Workloads

@testable import Sidecar

@Suite("Records on disk")
struct RecordFileTests {
    @Test("each line ends in a hash over the line and the hash before it")
    func chain() throws {
        try withDirectory { directory in
            let path = directory + "/a/b/r.jsonl"
            var file = FlowRecordFileAppender(path: path)
            #expect(write([record(1), record(2)], to: &file).written == 2)
            file.close()
            let lines = try lines(of: path)
            #expect(lines.count == 2)
            #expect(links(lines))
            #expect(!links([lines[0].replacingFirst("outbound", "inbound"), lines[1]]))
            #expect(!links([lines[1]]))
        }
    }

    @Test("a line has the members, the order and the spelling of the released format")
    func format() throws {
        try withDirectory { directory in
            var file = FlowRecordFileAppender(path: directory + "/r.jsonl")
            _ = write([record(12)], to: &file)
            file.close()
            let expected = """
                {"time":"1970-01-01T00:00:00.000Z","event":"open","flow_id":"\(String(repeating: "07", count: 16))",\
                "direction":"outbound","protocol":"tcp","port":80,\
                "src":{"identity":"spiffe://a/ns/b/w/c","version":"1","addr":null},\
                "dst":{"identity":"spiffe://a/ns/b/w/d","version":"2","addr":"198.18.1.1:80"},\
                "verdict":"allow","rule":"calls[0] b/d",\
                "policy":{"name":"config","head":{"epoch":0,"hash":"\(String(repeating: "01", count: 32))"}},\
                "decision_epoch":3,"bytes_sent":12,"bytes_recv":0,"duration_ms":5,"reason":null
                """
            let chain = BLAKE2b.hash(Array(expected.utf8), key: [UInt8](repeating: 0, count: 32))
            let written = try lines(of: directory + "/r.jsonl")
            #expect(written == [expected + #","chain":"\#(chain.hex)"}"#])
        }
    }

    @Test("a later writer goes on with the chain of an earlier one")
    func chainGoesOn() throws {
        try withDirectory { directory in
            let path = directory + "/r.jsonl"
            for number in 1...3 {
                var file = FlowRecordFileAppender(path: path)
                #expect(write([record(UInt64(number))], to: &file).written == 1)
                file.close()
            }
            let lines = try lines(of: path)
            #expect(lines.count == 3 && links(lines))
        }
    }

    @Test("a later writer goes on with the chain over a rotation, and behind a torn line")
    func chainGoesOnBehind() throws {
        try withDirectory { directory in
            let path = directory + "/r.jsonl"
            func write(_ number: UInt64) {
                var file = FlowRecordFileAppender(path: path)
                #expect(self.write([record(number)], to: &file).written == 1)
                file.close()
            }
            write(1)
            try #require(rename(path, path + ".1") == 0)
            write(2)
            let torn = open(path, O_WRONLY | O_APPEND)
            try #require(Glibc.write(torn, "{\"time\":\"2026", 13) == 13)
            close(torn)
            write(3)
            let older = try lines(of: path + ".1")
            let newer = try lines(of: path)
            #expect(newer.count == 3 && newer[1] == "{\"time\":\"2026")
            #expect(links(older + [newer[0], newer[2]]))
        }
    }

    @Test("files and directories are their owner's alone")
    func modes() throws {
        try withDirectory { directory in
            let path = directory + "/ns/name/r.jsonl"
            var file = FlowRecordFileAppender(path: path)
            _ = write([record(1)], to: &file)
            file.close()
            var status = stat()
            #expect(stat(path, &status) == 0 && status.st_mode & 0o777 == 0o600)
            #expect(stat(directory + "/ns/name", &status) == 0 && status.st_mode & 0o777 == 0o700)
        }
    }

    @Test("a full file is kept as the first older one, the fifth goes")
    func rotation() throws {
        try withDirectory { directory in
            let path = directory + "/r.jsonl"
            // Sparse files, as if much had been written.
            for number in 1...6 {
                let old = open(path, O_WRONLY | O_CREAT, 0o600)
                ftruncate(old, off_t(Limits.recordFileBytesMaximum - 1))
                close(old)
                var file = FlowRecordFileAppender(path: path)
                #expect(write([record(UInt64(number)), record(0)], to: &file).written == 2)
                file.close()
            }
            for number in 1..<Limits.recordFilesMaximum { #expect(access("\(path).\(number)", F_OK) == 0) }
            #expect(access("\(path).\(Limits.recordFilesMaximum)", F_OK) != 0)
        }
    }

    @Test("deleting the oldest record file logs its final hash, and removals of records are logged too")
    func cut() throws {
        try withDirectory { directory in
            let path = directory + "/r.jsonl"
            var file = FlowRecordFileAppender(path: path, fileBytes: 4_000)
            let removal = RemovedFlowRecordsSummary(
                workload: "a/b", instances: 3, bytes: 12, until: WallTime(milliseconds: 0))
            var signer = FlowLogSigner(
                instance: InstanceID([UInt8](repeating: 1, count: 16))!, incarnation: 1)
            let outcome = file.write([], removals: [removal], signer: &signer, at: Now.current())
            #expect(outcome.areRemovalsWritten && outcome.lines == 1)
            #expect(
                try lines(of: path)[0].contains(
                    #""event":"removed","workload":"a/b","instances":3,"bytes":12"#))
            var ends: [String] = []
            while ends.count < 7 {
                if write([record(1)], to: &file).hasRotated {
                    ends.append(String(try #require(try lines(of: path + ".1").last).dropLast(2).suffix(64)))
                }
            }
            // The fourth older one went at the fifth end, and so on.
            let all = try (1...3).reversed().flatMap { try lines(of: "\(path).\($0)") }
            let cuts = all.filter { $0.contains(#""event":"cut""#) }
            #expect(cuts.count == 3)
            #expect(cuts.last?.contains(#""after":"\#(ends[3])""#) == true)
        }
    }

    @Test("a disk that takes nothing keeps the records waiting, and says why")
    func fullDisk() throws {
        var file = FlowRecordFileAppender(path: "/dev/full")
        for _ in 0..<2 {
            let outcome = write([record(1)], to: &file)
            #expect(outcome.written == 0 && outcome.lines == 0)
            #expect(outcome.failure?.code == ENOSPC)
        }
    }

    // MARK: -

    /// Writes records with a signer that can't sign.
    private func write(_ records: [FlowRecord], to file: inout FlowRecordFileAppender)
        -> FlowRecordFileAppender.WriteResult
    {
        var signer = FlowLogSigner(instance: InstanceID([UInt8](repeating: 1, count: 16))!, incarnation: 1)
        return file.write(records, signer: &signer, at: Now.current())
    }

    private func record(_ bytes: UInt64) -> FlowRecord {
        FlowRecord(
            time: WallTime(milliseconds: 0), event: .open, flow: FlowID([UInt8](repeating: 7, count: 16)),
            direction: .outbound, port: ServicePort(80, .tcp),
            source: .init(identity: "spiffe://a/ns/b/w/c", version: "1", endpoint: nil),
            destination: .init(
                identity: "spiffe://a/ns/b/w/d", version: "2",
                endpoint: Endpoint(IPAddress(v4: 0xC612_0101), 80)),
            isAllowed: true, rule: "calls[0] b/d",
            head: PolicyEpochAndHash(epoch: 0, hash: [UInt8](repeating: 1, count: 32))!,
            decisionEpoch: 3, bytesSent: bytes, bytesReceived: 0, durationMilliseconds: 5, reason: nil)
    }

    /// Whether each line's chain follows from the one before.
    private func links(_ lines: [String]) -> Bool {
        var chain = [UInt8](repeating: 0, count: 32)
        for line in lines {
            let marker = #","chain":""#
            let parts = line.split(separator: marker, maxSplits: 1)
            guard parts.count == 2 else { return false }
            chain = BLAKE2b.hash(Array(parts[0].utf8), key: chain)
            guard parts[1] == chain.hex + "\"}" else { return false }
        }
        return true
    }

    private func lines(of path: String) throws -> [String] {
        let bytes = try #require(FileBytes.read(path, limit: Limits.smallFileBytesMaximum))
        return String(decoding: bytes, as: UTF8.self).split(separator: "\n").map(String.init)
    }

    private func withDirectory(_ body: (String) throws -> Void) throws {
        let directory = "/tmp/mesh-records-\(getpid())-\(UInt32.random(in: 0 ... .max))"
        try #require(mkdir(directory, 0o700) == 0)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        try body(directory)
    }
}

extension String {
    fileprivate func replacingFirst(_ old: String, _ new: String) -> String {
        split(separator: old, maxSplits: 1).joined(separator: new)
    }
}
