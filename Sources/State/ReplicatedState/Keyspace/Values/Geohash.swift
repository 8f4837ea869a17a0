// Encodes geographic coordinates as scores of a sorted set (Redis's geohash.c and geohash_helper.c).
//
// Theory of operation
//
//   Longitude and latitude are each quantized to 26 bits and interleaved, longitude first. The resulting 52 bits fit exactly in a
//   double, and each grid cell is a range of scores. A search scans the few cells, of whatever size is needed, that cover its
//   bounding box, and measures the distance to each member.
//
//   Distances use the haversine formula with Redis's Earth radius. The core has no C library, so it implements its own
//   trigonometric functions. Their error is in about the last bit, which is invisible in a reply's four decimals.

struct Geohash: Equatable {
    /// The quantized longitude. When interleaved, each longitude bit is above its latitude bit.
    private(set) var longitudeBits: UInt32
    private(set) var latitudeBits: UInt32

    static let bits = 26
    static let latitudeMaximum = 85.05112878
    static let longitudeMaximum = 180.0

    struct Coordinates: Equatable {
        var longitude: Double
        var latitude: Double

        /// Creates coordinates in degrees. Returns nil if they are out of range.
        init?(_ longitude: Double, _ latitude: Double) {
            guard abs(longitude) <= Geohash.longitudeMaximum, abs(latitude) <= Geohash.latitudeMaximum
            else { return nil }
            self.longitude = longitude
            self.latitude = latitude
        }
    }

    init(_ coordinates: Coordinates, latitudeMaximum: Double = Geohash.latitudeMaximum) {
        let size = Double(1 << Geohash.bits)
        let east = (coordinates.longitude + Geohash.longitudeMaximum) / (2 * Geohash.longitudeMaximum) * size
        let north = (coordinates.latitude + latitudeMaximum) / (2 * latitudeMaximum) * size
        longitudeBits = UInt32(east)
        latitudeBits = UInt32(north)
    }

    init(score: Double) {
        // Converts an arbitrary score to an unsigned integer as x86-64 does.
        let number =
            score < 0
            ? UInt64(bitPattern: score >= -0x1p63 ? Int64(score) : .min) : score < 0x1p64 ? UInt64(score) : 0
        longitudeBits = Geohash.extractEvenBits(number >> 1)
        latitudeBits = Geohash.extractEvenBits(number)
    }

    var interleavedBits: UInt64 { Geohash.spreadBits(longitudeBits) << 1 | Geohash.spreadBits(latitudeBits) }

    private static func spreadBits(_ bits: UInt32) -> UInt64 {
        (0..<32).reduce(0) { $0 | UInt64(bits >> UInt32($1) & 1) << UInt64($1 * 2) }
    }

    private static func extractEvenBits(_ bits: UInt64) -> UInt32 {
        (0..<32).reduce(0) { $0 | UInt32(truncatingIfNeeded: bits >> UInt64($1 * 2) & 1) << UInt32($1) }
    }

    /// The centre of this geohash's grid cell.
    var coordinates: Coordinates {
        func cellCentre(_ bits: UInt32, _ maximum: Double) -> Double {
            let size = Double(1 << Geohash.bits)
            let low = -maximum + Double(bits) / size * (2 * maximum)
            let high = -maximum + (Double(bits) + 1) / size * (2 * maximum)
            return min(max((low + high) / 2, -maximum), maximum)
        }
        let longitude = cellCentre(longitudeBits, Geohash.longitudeMaximum)
        return Coordinates(longitude, cellCentre(latitudeBits, Geohash.latitudeMaximum))!
    }

    /// The geohash string that GEOHASH returns: eleven base-32 digits, of which the last is always 0.
    var text: ByteString {
        let digits = Array("0123456789bcdefghjkmnpqrstuvwxyz".utf8)
        // Re-encode, because standard geohashes cover latitudes up to ±90°.
        let number = Geohash(coordinates, latitudeMaximum: 90).interleavedBits
        var text: [UInt8] = []
        for position: UInt64 in 0..<10 {
            let digit: UInt64 = (number >> (47 - position * 5)) & 31
            text.append(digits[Int(digit)])
        }
        return ByteString(text + [digits[0]])
    }
}

// MARK: - Distances

extension Geohash.Coordinates {
    /// The Earth's radius in metres, as in Redis.
    private static let earthRadius = 6372797.560856

    private static func radians(_ degrees: Double) -> Double { degrees * (Double.pi / 180) }

    func distance(to other: Self) -> Double {
        let v = Trigonometry.sine((Self.radians(other.longitude) - Self.radians(longitude)) / 2)
        if v == 0 { return latitudeDistance(to: other) }
        let one = Self.radians(latitude)
        let two = Self.radians(other.latitude)
        let u = Trigonometry.sine((two - one) / 2)
        let a = u * u + Trigonometry.cosine(one) * Trigonometry.cosine(two) * v * v
        return 2 * Self.earthRadius * Trigonometry.arcsine(a.squareRoot())
    }

    private func latitudeDistance(to other: Self) -> Double {
        Self.earthRadius * abs(Self.radians(other.latitude) - Self.radians(latitude))
    }

    /// Returns the distance to `other` if it is within `shape` centred on this point, and otherwise nil.
    func distance(to other: Self, within shape: GeoShape) -> Double? {
        switch shape {
        case .circle(let radius):
            let distance = distance(to: other)
            return distance <= radius ? distance : nil
        case .box(let width, let height):
            guard other.latitudeDistance(to: self) <= height / 2 else { return nil }
            let across = other.distance(to: Self(longitude, other.latitude)!)
            return across <= width / 2 ? distance(to: other) : nil
        }
    }

    /// Returns score ranges that cover `shape`. The range containing this point is first, as in Redis, and the rest are sorted.
    func scoreRanges(of shape: GeoShape) -> [Range<UInt64>] {
        let (width, height) = shape.size
        let tall = height / 2 / Self.earthRadius * (180 / Double.pi) + 1e-5
        let south = max(latitude - tall, -Geohash.latitudeMaximum)
        let north = min(latitude + tall, Geohash.latitudeMaximum)
        // Use the latitude nearest to a pole, where a degree of longitude is shortest.
        let shortest = Trigonometry.cosine(Self.radians(max(abs(south), abs(north))))
        let quarter = width / 4 / Self.earthRadius
        let sine = quarter < Double.pi / 2 ? Trigonometry.sine(quarter) / shortest : 1
        let own = Geohash(self).interleavedBits
        var longitudes = [(-Geohash.longitudeMaximum, Geohash.longitudeMaximum)]
        if sine < 1 {
            let wide = 2 * Trigonometry.arcsine(sine) * (180 / Double.pi) + 1e-5
            let west = longitude - wide
            let east = longitude + wide
            if west < -180, east <= 180 {
                longitudes = [(-180, east), (west + 360, 180)]
            } else if east > 180, west >= -180 {
                longitudes = [(-180, east - 360), (west, 180)]
            } else if west >= -180, east <= 180 {
                longitudes = [(west, east)]
            }
        }
        return longitudes.flatMap { Self.cellScoreRanges(west: $0.0, east: $0.1, south: south, north: north) }
            .sorted { one, two in
                if one.contains(own) != two.contains(own) { return one.contains(own) }
                return one.lowerBound < two.lowerBound
            }
    }

    private static func cellScoreRanges(
        west: Double, east: Double, south: Double, north: Double
    ) -> [Range<UInt64>] {
        guard let low = Self(west, south).map({ Geohash($0) }),
            let high = Self(east, north).map({ Geohash($0) })
        else { return [] }
        // A point at exactly the maximum longitude or latitude is rounded to one past the grid's last cell, and so gets an extra
        // cell of its own.
        let left = low.longitudeBits
        let bottom = low.latitudeBits
        let right = high.longitudeBits
        let top = high.latitudeBits
        var shift: UInt32 = 0
        func cellCount(_ first: UInt32, _ last: UInt32) -> UInt64 {
            UInt64(last >> shift - first >> shift + 1)
        }
        while cellCount(left, right) * cellCount(bottom, top) > 12 { shift += 1 }
        var ranges: [Range<UInt64>] = []
        for x in left >> shift...right >> shift {
            for y in bottom >> shift...top >> shift {
                let first = Geohash(longitudeBits: x, latitudeBits: y).interleavedBits << UInt64(shift * 2)
                ranges.append(first..<first + 1 << UInt64(shift * 2))
            }
        }
        return ranges
    }
}

extension Geohash {
    fileprivate init(longitudeBits: UInt32, latitudeBits: UInt32) {
        self.longitudeBits = longitudeBits
        self.latitudeBits = latitudeBits
    }
}

/// The area of a geospatial search, with dimensions in metres.
enum GeoShape {
    case circle(radius: Double)
    case box(width: Double, height: Double)

    var size: (width: Double, height: Double) {
        switch self {
        case .circle(let radius): (2 * radius, 2 * radius)
        case .box(let width, let height): (width, height)
        }
    }
}

/// Replacements for the C library's trigonometric functions, for the range of angles that geohashes need.
enum Trigonometry {
    /// Returns the sine of an angle between -2π and 2π.
    static func sine(_ angle: Double) -> Double { shiftedSine(angle, quarterTurns: 0) }
    static func cosine(_ angle: Double) -> Double { shiftedSine(angle, quarterTurns: 1) }

    /// Returns the sine of `angle` + `quarters` × π/2.
    private static func shiftedSine(_ angle: Double, quarterTurns quarters: Int) -> Double {
        let turns = (angle / (Double.pi / 2)).rounded()
        // Subtract π/2 in two parts, to preserve precision near its multiples.
        var rest = angle.addingProduct(-turns, 1.5707963267948966)
        rest = rest.addingProduct(-turns, 6.123233995736766e-17)
        switch (Int(turns) + quarters) & 3 {
        case 0: return sineOrCosineSeries(rest, lowestPower: 1)
        case 1: return sineOrCosineSeries(rest, lowestPower: 0)
        case 2: return -sineOrCosineSeries(rest, lowestPower: 1)
        default: return -sineOrCosineSeries(rest, lowestPower: 0)
        }
    }

    /// Evaluates a Taylor series for |x| ≤ π/4. `first` is the lowest power: 1 for the sine, or 0 for the cosine.
    private static func sineOrCosineSeries(_ x: Double, lowestPower first: Int) -> Double {
        var sum = 0.0
        for power in stride(from: first + 18, through: first + 2, by: -2) {
            // Evaluate 1 − x²/((n−1)n) · (1 − …) from the innermost term outwards.
            sum = x * x / Double((power - 1) * power) * (1 - sum)
        }
        return first == 1 ? x - x * sum : 1 - sum
    }

    /// Returns the arcsine of a value between 0 and 1.
    static func arcsine(_ sine: Double) -> Double {
        guard sine <= 0.5 else {
            return Double.pi / 2 - 2 * arcsine(((1 - min(sine, 1)) / 2).squareRoot())
        }
        var angle = sine + sine * sine * sine / 6
        for _ in 0..<4 { angle -= (Self.sine(angle) - sine) / cosine(angle) }
        return angle
    }
}
