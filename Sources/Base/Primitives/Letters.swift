extension UInt8 {
    /// The lower-case form of an ASCII capital; any other byte unchanged.
    package var lowercased: UInt8 { self >= 0x41 && self <= 0x5A ? self | 0x20 : self }
}
