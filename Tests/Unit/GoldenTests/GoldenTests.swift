// Wire bytes and stored bytes stay as they are: hosts of different releases read them, and versions are hashes of them.
//
// Tests/Support/GoldenBytes has one line for each sample. A new message or field gets a new sample, and the failing test
// prints the line for `unreleased.txt`. Nothing regenerates these files, because a changed line means a broken format.

import Foundation
import Placement
import Primitives
import Testing

@testable import Identity
@testable import Workloads

@Suite("Golden bytes")
struct GoldenTests {
    let samples: Samples
    var golden: [String: [UInt8]] = [:]

    init() throws {
        samples = try Samples()
        let directory = URL(fileURLWithPath: #filePath + "/../../../Support/GoldenBytes").standardized
        for file in try FileManager.default.contentsOfDirectory(
            at: directory, includingPropertiesForKeys: nil)
        {
            for line in try String(contentsOf: file, encoding: .utf8).split(separator: "\n")
            where line.first != "#" {
                let words = line.split(separator: " ").map(String.init)
                try #require(words.count == 2 && golden[words[0]] == nil, "\(line)")
                golden[words[0]] = [UInt8](hex: words[1])
            }
        }
    }

    @Test("each value is written as exactly its committed bytes")
    func writes() {
        for sample in samples.all {
            #expect(golden[sample.name]?.hex == sample.bytes.hex, "\(sample.name) \(sample.bytes.hex)")
        }
    }

    @Test("all committed bytes are read as their values, and lose nothing when written again")
    func reads() throws {
        for (name, bytes) in golden {
            let sample = try #require(samples.all.first { $0.name == name }, "\(name) has no sample")
            let result = try? sample.read(bytes)
            #expect(result?.isEqual == true, "\(name)")
            #expect(result?.rewritten.hex == bytes.hex, "\(name)")
        }
    }

    @Test("a spec keeps its version, so an upgrade restarts nothing")
    func versions() throws {
        let versions: [UInt64] = try samples.given.specs().map { $0.versionHash(restartCount: 1) }
        #expect(versions == [6_038_217_709_228_576_932, 5_018_967_524_267_146_198])
    }

    @Test("a volume record of 0.2.0, which names no repository, is read")
    func releasedVolumeRecord() throws {
        let hex =
            "8f8164646174610161610203816773686f702f64626466756c6c0405666c"
            + "6f636b65640608098361620a0b8307682f6261636b757073f5"
        let record = try VolumeRecord(CBOR(canonical: [UInt8](hex: hex) ?? []))
        #expect(record == with(samples.given.volumeRecords[1]) { $0.backups.repository = "" })
    }
}
