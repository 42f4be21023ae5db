package main

// The listed cases, in which one thing is unusual, and the random ones.

import (
	"fmt"
	"slices"
	"strings"
)

func listedCases() (all []func(*testCase)) {
	add := func(name string, apply func(c *testCase)) {
		all = append(all, func(c *testCase) { c.note("%s", name); apply(c) })
	}
	for _, one := range changes {
		for position, role := range []string{"leaf", "intermediate", "root"} {
			add(role+": "+one.name, func(c *testCase) {
				c.checksIdentity = position == 0
				one.apply(c, c.path[position])
			})
		}
		if strings.HasPrefix(one.name, "key") {
			add("unused authority: "+one.name, func(c *testCase) { one.apply(c, c.addUnused()) })
		}
	}
	for _, one := range forms {
		for _, file := range []string{"cert", "key", "trusted"} {
			add(file+" file: "+one.name, func(c *testCase) {
				c.addUnused()
				c.forms[file], c.checksIdentity = one.apply, file != "trusted"
			})
		}
	}
	for _, one := range keyForms() {
		add(fmt.Sprintf("key %s %s, label %q", one.kind, one.name, one.label), func(c *testCase) {
			key := c.newKey(one.kind)
			c.checksIdentity = true
			c.path[0].key, c.keyLabel, c.keyDER = key, one.label, func() []byte { return one.encode(c, key) }
		})
	}
	for _, depth := range []int{0, 7, 30, 99, 100} {
		add(fmt.Sprint(depth, " intermediates"), func(c *testCase) { c.setDepth(depth) })
	}
	for _, count := range []int{98, 99} {
		add(fmt.Sprint(count, " other roots of the same name"), func(c *testCase) {
			c.path[1].hasKeyIDs, c.path[2].hasKeyIDs = false, false
			for range count {
				c.trusted = slices.Insert(c.trusted, 0, c.authority("root authority", nil))
				c.trusted[0].hasKeyIDs = false
			}
		})
	}
	add("authorities of one name before the right one", func(c *testCase) {
		c.stricter = append(c.stricter, "more than 100 candidates")
		c.path[0].hasKeyIDs, c.path[1].hasKeyIDs = false, false
		for range 20 {
			c.sent = slices.Insert(c.sent, 1, c.authority("intermediate 0", nil))
			c.sent[1].hasKeyIDs = false
		}
	})
	add("many names and constraints", func(c *testCase) {
		c.stricter = append(c.stricter, "more than a million comparisons")
		names := slices.Repeat([][]byte{dns("a")}, 1100)
		c.path[0].set(alternativeNames, nil, sequence(append(names, address(loopback))...))
		c.path[2].set(nameConstraints, yes, constraints(names, nil))
	})
	for _, host := range []string{"etcd.1", "etcd-.test", "etcd.test.", "fe80::1%eth0"} {
		for _, name := range []string{host, "etcd.test"} {
			add("host "+host+", name "+name, func(c *testCase) {
				c.host = host
				c.path[0].set(alternativeNames, nil, sequence(dns(name), address("0.0.0.0")))
			})
		}
	}
	add("wildcard of a StatefulSet", func(c *testCase) {
		c.host, c.allowedHostnames = "etcd-0.etcd", []string{"etcd-1.etcd"}
		c.path[0].set(alternativeNames, nil, sequence(dns("*.etcd")))
	})
	add("SPIFFE", func(c *testCase) {
		c.path[0].set(alternativeNames, nil, sequence(address(loopback), uri("spiffe://a.test/etcd")))
		c.path[1].set(nameConstraints, yes, constraints([][]byte{uri("a.test")}, nil))
	})
	add("issued by a trusted client certificate", func(c *testCase) {
		c.path[1].set(basicConstraints, yes, sequence())
		c.trusted = append(c.trusted, c.path[1])
	})
	add("without the key", func(c *testCase) { c.impostor = c.newKey("P-256") })
	add("without the intermediate", func(c *testCase) { c.sent = c.sent[:1] })
	// A new root replaces an old one; each has also a certificate from the other.
	for variant := range 32 {
		add(fmt.Sprint("cross-signed authorities ", variant), func(c *testCase) {
			c.setDepth(0)
			fresh, old := c.path[1], c.authority([]string{"root authority", "old"}[variant&1], nil)
			c.sent = append(c.sent, c.crossSigned(old, fresh), c.crossSigned(fresh, old))
			c.trusted = [][]*certificate{{old}, {fresh}, {old, fresh}, {c.sent[2]}}[variant>>1&3]
			switch variant >> 3 {
			case 1:
				old.notAfter = str(23, "210101000000Z")
			case 2:
				c.sent[2].notAfter = str(23, "210101000000Z")
			case 3:
				old.set(basicConstraints, yes, sequence(yes, integer(0)))
			}
		})
	}
	return all
}

// addUnused adds an authority that no chain needs to the trusted file.
func (c *testCase) addUnused() *certificate {
	unused := c.authority("unused", nil)
	c.trusted = slices.Insert(c.trusted, c.IntN(len(c.trusted)+1), unused)
	return unused
}

// crossSigned returns a certificate with the subject and the key of an authority, from another issuer.
func (c *testCase) crossSigned(subject, issuer *certificate) *certificate {
	s := c.authority("", issuer)
	s.subject, s.key = subject.subject, subject.key
	return s
}

func (c *testCase) randomize() {
	c.setDepth(c.IntN(4))
	c.note("%d intermediates", len(c.path)-2)
	themes := []func(){c.hostNames, c.constrain, c.constrain, c.policies, c.crossSign, c.pin, c.damage, c.revoke, c.change, c.saveFiles}
	pick(c, themes...)()
	for c.oneIn(4) {
		pick(c, themes...)()
	}
}

func (c *testCase) change() {
	c.checksIdentity = true
	for range 1 + c.IntN(2) {
		one, position := pick(c, changes...), c.IntN(len(c.path))
		c.note("certificate %d: %s", position, one.name)
		one.apply(c, c.path[position])
	}
}

// pin trusts other certificates than the root, and sends the chain in any order.
func (c *testCase) pin() {
	c.trusted = append(some(c, 1, c.path...), pick(c, c.path...))
	c.sent = append(c.sent, some(c, 2, c.path...)...)
	others := c.sent[1:]
	c.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	c.note("other trusted and sent certificates")
	if c.oneIn(4) {
		c.path[0].issuer = nil
		c.note("self-signed leaf")
	}
	if c.oneIn(2) {
		c.change()
	}
}

// crossSign adds further certificates for the authorities, of which some cannot be used.
func (c *testCase) crossSign() {
	other := c.authority(pick(c, "other root", "root authority"), nil)
	authorities := append([]*certificate{other}, c.path[1:]...)
	c.trusted = pick(c, c.trusted, []*certificate{other}, append(slices.Clone(c.trusted), other))
	c.note("cross-signed")
	for i := range 1 + c.IntN(3) {
		s := c.crossSigned(pick(c, authorities...), pick(c, authorities...))
		if i == 0 {
			s = c.crossSigned(pick(c, c.path[1:]...), other)
		}
		c.sent = slices.Insert(c.sent, 1+c.IntN(len(c.sent)), s)
		switch s = pick(c, s, pick(c, authorities...)); c.IntN(8) {
		case 0:
			s.notAfter = str(23, "210101000000Z")
		case 1:
			s.set(basicConstraints, yes, sequence(yes, integer(c.IntN(3))))
		case 2:
			s.set(extendedKeyUsage, nil, sequence(oid("1.3.6.1.5.5.7.3.1")))
		case 3:
			s.set(nameConstraints, yes, constraints(nil, [][]byte{network("127.0.0.0/8")}))
		case 4:
			s.set(alternativeNames, nil, sequence(dns("authority.test")))
		}
	}
}

// damage changes one byte of a certificate before it is signed.
func (c *testCase) damage() {
	c.checksIdentity = true
	position := c.IntN(len(c.path))
	s, at, bit := c.path[position], c.Float64(), byte(1)<<c.IntN(8)
	for range 4 {
		one := pick(c, ofExtensions...)
		if c.oneIn(2) {
			c.note("certificate %d: %s", position, one.name)
			one.apply(c, s)
		}
	}
	c.note("certificate %d: bit %#x is changed at %.3f of its length", position, bit, at)
	s.beforeSigning = func(signed []byte) []byte { signed[int(at*float64(len(signed)))] ^= bit; return signed }
}

func (c *testCase) saveFiles() {
	c.checksIdentity = true
	c.addUnused()
	file, first, second := pick(c, "cert", "key", "trusted"), pick(c, forms...), pick(c, forms[:40]...)
	c.note("%s file: %s, %s", file, first.name, second.name)
	c.forms[file] = func(text string) string { return second.apply(first.apply(text)) }
}

func (c *testCase) hostNames() {
	hosts := []string{"etcd", "etcd-0.etcd", "ETCD-0.Etcd", "etcd-0.etcd.", "a.etcd-0.etcd", "a_b.etcd", "etcd.1", "-a.etcd", "::1", "::ffff:127.0.0.1", loopback}
	patterns := append([]string{"*", "*.etcd", "*.ETCD", "*.etcd.", "*.*.etcd", "etcd-*.etcd", "a.*.etcd", "*.etcd-0.etcd", ".etcd", "-a.etcd", "*.0.0.1", ""}, hosts...)
	c.host = pick(c, hosts...)
	names := some(c, 1, address(loopback), address("::1"), address("::ffff:127.0.0.1"), address("10.0.0.1"))
	for _, name := range some(c, 6, patterns...) {
		names = append(names, dns(name))
	}
	c.path[0].set(alternativeNames, nil, sequence(names...))
	c.allowedCNs, c.allowedHostnames = nil, nil
	switch c.IntN(4) {
	case 0:
		c.allowedCNs = some(c, 2, "root", "Root", "etcd")
	case 1, 2:
		c.allowedHostnames = some(c, 3, append(patterns, "[::1]", "[etcd]", ".", "127.0.0.01")...)
	}
	c.note("names %q", names)
}

// constrain gives the authorities constraints, and the certificates names, of one kind.
func (c *testCase) constrain() {
	each := func(encode func(string) []byte, texts ...string) (names [][]byte) {
		for _, text := range texts {
			names = append(names, encode(text))
		}
		return names
	}
	domains := []string{"", "test", ".test", "a.test", "A.Test", ".a.test", "b.a.test", "a-a.test", "est"}
	kind := pick(c,
		[2][][]byte{each(dns, domains...), each(dns, append(domains, "*.test", "*.a.test", "*a.test", "ba.test", "a.test.", "a b.test")...)},
		[2][][]byte{each(uri, domains...), each(uri,
			"spiffe://a.test/x", "spiffe://B.a.test", "https://u:p@a.test:1/?q#f", "x://a.test:", "//a.test", "x://*.test",
			"urn:a.test", "x:///a.test", "x://10.0.0.1", "x://[::1]:1", "x://[::1%25a]", "x://[a.test]", "x://a.test:b",
			"x://a:1,a.test:2", "http://a:1,a.test:2", "x://a%25.test", "x://a%41.test", "x://a.test/%zz", "x://a.test?%zz",
			"x://a.test#%zz", "x://u^@a.test", "x://a.test/ ", "x://a.test.:1", "x://:1", "://a.test", "1x://a.test")},
		[2][][]byte{each(email, append(domains, "u@a.test", "U@A.test", `"u"@a.test`)...), each(email,
			"u@a.test", "u@A.TEST", "U@a.test", "u@b.a.test", `"u"@a.test`, `\u@a.test`, `"u v"@test`, "u@*.test",
			"u.@a.test", "u@", "u@v@a.test", `"u@a.test`, "a.test")},
		[2][][]byte{
			each(network, "127.0.0.0/8", "127.0.0.0/8", "127.0.0.9/24", "127.0.0.1/32", "10.0.0.0/8", "10.1.0.0/17", "10.200.0.0/8",
				"0.0.0.0/0", "::/0", "fd00::/8", "::ffff:10.0.0.0/104"),
			each(address, "10.0.0.1", "10.1.127.1", "10.1.128.1", "11.0.0.1", "fd00::1", "::1", "::ffff:10.0.0.1")},
	)
	for position, s := range c.path {
		if position == 0 || c.oneIn(8) {
			names := append(some(c, 1, kind[1]...), pick(c, kind[1]...), address(loopback))
			s.set(alternativeNames, nil, sequence(names...))
			c.note("certificate %d: names %q", position, names)
		}
		if c.oneIn(3) || position == len(c.path)-1 {
			permitted, excluded := some(c, 4, kind[0]...), some(c, c.IntN(3), kind[0]...)
			if len(permitted)+len(excluded) > 0 {
				s.set(nameConstraints, pick(c, nil, yes), constraints(permitted, excluded))
				c.note("certificate %d: permits %q, excludes %q", position, permitted, excluded)
			}
		}
	}
}

func (c *testCase) policies() {
	ids := []string{"1.2.3.1", "1.2.3.2", "1.2.3.3", "2.5.29.32.0"}
	for position, s := range c.path {
		var list, mappings, limits []byte
		for _, id := range ids {
			if c.oneIn(2) {
				list = append(list, sequence(oid(id))...)
			}
		}
		for range c.IntN(3) {
			choices := ids[:pick(c, 3, 3, 3, 3, 4)]
			mappings = append(mappings, sequence(oid(pick(c, choices...)), oid(pick(c, choices...)))...)
		}
		for _, tag := range []byte{0x80, 0x81} {
			if c.oneIn(2) {
				limits = append(limits, implicit(tag, integer(c.IntN(3)))...)
			}
		}
		inhibit := pick(c, nil, nil, integer(0), integer(1))
		s.set(policies, pick(c, nil, yes), sequence(list))
		s.set(policyMappings, yes, sequence(mappings))
		s.set(policyConstraints, yes, sequence(limits))
		s.set(inhibitAnyPolicy, yes, inhibit)
		if s.issuer != nil && position > 0 && c.oneIn(5) {
			s.subject = s.issuer.subject
		}
		c.note("certificate %d: policies %x, mappings %x, limits %x, %x", position, list, mappings, limits, inhibit)
	}
}
