//! The digests of the known scripts. Their text belongs to their libraries.

use super::Script::{self, *};
use crate::redis::{action::Format::*, redisson::Script as RLock};

/// Before 3.24 an unlock has no id, so a retry cannot be told from the next unlock, and would free the lock too early.
const OLD_REDISSON: &str = "only getLock() of Redisson 3.24 or later is supported";

/// A script's fingerprint, its meaning, and the SHA-1s of its spellings in the libraries. These need no `SCRIPT LOAD`,
/// which a load balancer could send to another gateway than the `EVALSHA` after it.
pub(super) type Row = (&'static str, Script, &'static [&'static str]);

/// The scripts of each library.
#[rustfmt::skip]
pub(super) const KNOWN: &[(&str, &[Row])] = &[
    ("common to many libraries", &[
        // From the documentation of Redis.
        ("2ef754ffeeb31596df704e628f2802d8da174b65", Release(Count),
            &["00583931c4e4d483f6233879c133c71ed5393f9d", "cf0e94b2e9ffc7e04395cf88f7583fc309985910",
              "194f3902b2dd08557818d09fc2e7682d91480e53", "647c65a442733a1aa440f99908d249d13b4d6c4a",
              "b70c2384248f88e6b75b9f89241a180f856ad852", "963db4d9f0ccfdb859098be0b29f8b41dc02ed97",
              "8e4905cee18e7c3188d10f2b8b170e403baed34f", "a4aada0b36710970eedaaaeec4a6b7d8c78c4f80",
              "fd83166fb3d7235e3ace652b700c9e217c1adc1f", "214e1c161eb5177cc543a91292524c54fdee69a5"]),
        ("7c388415956e34d8c2742730b4e43d18b8498a24", Renew(Count),
            &["d75bb8b5bd13532ddedd17762e772346e39b321e", "a7aba3bc5d6e99b3003da8b9d80a63b9f4092ecf",
              "67256370c2d1c87e2250898075542b1a7fa5b917", "ba015a80261b616e7a62d35df0b8e3edbe6c9414",
              "e218d686a8f90368e5cd45074f06ce766cad9987", "477a1717ecac4975f048b12a6e701e5d3f75339c"]),
        // The same with parentheses around the condition, and without `else`.
        ("6f2b2539dbc710db16739fb4a43bc8e2d6588ef3", Release(Count), &[]),
        ("91f9f41c16b20ff7a8224676905f043b1b65c2a2", Release(Count), &[]),
        ("dbd7b3e7e9989ef0bf08e8068bd34746cefdeac0", Release(Count), &[]),
        ("db760eebf70a009d29595131a764d7c2c1867b2f", Renew(Count), &[]),
        ("62fa51931c7089020e168d0219e2ae1754dfa7df", Renew(Count), &[]),
        ("ac0a8c291376e8ad58a155161b3c2b86a736568d", Renew(Count), &[]),
        // The same four forms with `unlink`, and with `expire`.
        ("57f4dd85769cd720d0cfd55c0feb1ce25b9b5430", Release(Count), &[]),
        ("979f17f8a54db9c032bdd1a84f2e5a12f4910f67", Release(Count), &[]),
        ("c530fa79a7f28a10df305ab6bb3301c5105d94cf", Release(Count), &[]),
        ("497f35905b6d33865681b304a05af779ad5f882f", Release(Count), &[]),
        ("7f2bd8a433cf513070521c349ecf71131a542dd3", InSeconds(&Renew(Count)), &[]),
        ("0c1360c5043d7a62ffdae3c00981dc70bb861a9d", InSeconds(&Renew(Count)), &[]),
        ("46cbb5a53978af1b15a49e4a1484636e9e36f751", InSeconds(&Renew(Count)), &[]),
        ("fa7f0fc67498cf3bce1a90ec7e942256bc9cc257", InSeconds(&Renew(Count)), &[]),
    ]),
    ("redis-py", &[
        ("98acd4789ea1dc5337a7e5195ff7278e4632e002", Release(Count), &["c3f8721cbb97f72bc19e972846bd7aaf91901658"]),
        ("88ceb7a0abff8883fbc5a7197c401e15f9891838", Extend { is_older: true },
            &["a4e8783852e6b949f9ef3a97212805108459a890"]),
        ("97f1f18f8f2ccce5ad0863151d7f1faa55a476be", Extend { is_older: false },
            &["f335028e570b0f7f958d558097d9857b8dd9b09b"]),
        ("c7520133598f3822cbee597d0c465e9be8a464c1", Renew(Count), &["1cac51482acf5858da00f6d685d68f886cd6b6b2"]),
        ("ed2c3cb3d05f7fbcd533d3f4b42bf4b3b9443d95", RenewIfPositive, &["86adac77e1e4eac7090cbbe12386ad98a2b4124c"]),
    ]),
    ("redsync", &[
        ("26678605f946a1b807664a0bf0ec42203bdec23a", Release(CountOrFree),
            &["e950836ed1e694540c503ef9972b8de518044d3b"]),
        ("bfbd886bf66fc6510774bf6e3d38affe90d7273b", AcquireOrRenew(Count),
            &["b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79"]),
    ]),
    ("node-redlock", &[
        ("2f67b2143b6dea10da53d0a624aaffde3a3c6db3", Acquire(Status), &["862f31bf38e9b63ce28d6e9e5143551bb34ef981"]),
        ("0aa591fefbab7bfcca47a7550287d7895f93f1ea", AcquireAll,
            &["e5a322e2634ef59a516e8ea150cb085afafee684", "96da70f7716f27d278a5218544df37fd8b0a5e4c"]),
        ("ca7113de92b95e40329b1e41c3fec60e580f567a", RenewAll(Count),
            &["ce46f80993d5dac20dd066eb301a4e37994bdbed", "aed6f382e410db8ba7926d4e5e9aab410bf2a78a"]),
        ("0f0e56a413a5876df0cb55a927812291b1b1fb5e", ReleaseAll(Count),
            &["0f0f23b9048b36752b5be114f357ba083449f908", "e4612211c9f8f51c257e26e056b0a654b3187242"]),
    ]),
    ("Spring Integration", &[
        ("78118334be0232614c21a5bf2904f20e2128736d", AcquireOrRenew(Boolean),
            &["175897a4e379e99e79a54937be09226f76cdcfe5"]),
        ("f0a8990df8f9d7c12deb70eeae58118d95e286b5", Renew(Boolean), &["879e0f7b8d83c3266d4e996627438c05dbda0b89"]),
        ("2ba862b6eeebb6c26952fb9bebffbb0d25bd78b2", Release(Boolean), &["f0f9038aa2b6d6c3436c72d147573ea2a58f0ef2"]),
        ("47a0651d34b521defa5c00cc210d8860633aa2ac", Release(Boolean), &["356d97191f2b63031781ccc0e8e82f02e1995a90"]),
    ]),
    ("redis-semaphore", &[
        ("60f3e9f1361c2676028697e8f3d52c74f07801a2", Renew(Count), &["594683e49a64ebaf975caf5f8079a1d097c438f1"]),
        ("19a56b1ed0dae42bf092ea0d8378eae60aea1ed8", AcquireOrRenew(Count),
            &["15c8f9866a66624fdde522d8ee86a463c6a7b821"]),
        ("59fc40c2430dadce9e370e8dfef3ec570358c663", Release(Count), &["7157921a7cc7cfba979acf6d63f073151df17d12"]),
    ]),
    ("python-redis-lock", &[
        ("713fe64c4d2647b7b38d0b281725d8160c69aad8", Release(ErrorCode), &["90da91872223f85eb1376a17e3c4df21ace8c54b"]),
        ("1c87c6347ad689ea66b674516b09f90ef37ef15b", InSeconds(&RenewIfExpiring),
            &["fed16109024d968d9496e4140fe1355bac05ebff"]),
        ("9543dec660e41eed6d3cf2abe9d9241c14a93b00", Release(ErrorCode), &["ae7cc25ea7f8e1bf59f60e7e4d68ebf4c24a97ad"]),
        ("f5243254fff27de63d00fcd56a855e699900e2e5", TimeFirst(&InSeconds(&RenewIfExpiring)),
            &["2e1257df468c334a0dcc2ca4577c3c13f32fce24"]),
        ("27c7aef7d2fc6b767bf4ac55d40db1c28d75a3da", Delete, &["347d641ef9f9783e6ce66686792cd09e0a388ea0"]),
        ("d129c51245cde4538c4b22eb61bff72ad6f79fb3", Delete, &["afbc8014508f92e446b56567e8ba600e811c1bd5"]),
        ("c53b33cbe3136bbb2742b3d39c82530b195631fb", Refused("reset_all is not supported; reset each lock"),
            &["b121d3548d693116c3851b63befe947e49f28c7c"]),
        ("b9c1c8e2b6e5e3d2747fa64505f64145b0ab5cf3", Release(ErrorCode), &["dc1e6ea4fc20d70a60aa3ab10780c696e74d541e"]),
        ("2f26b8b91bf6516c56c80155d3ce250fb0181623", Delete, &["1ccce134439127b3c1bfcb9e8d99b7e3431b0daa"]),
    ]),
    ("pottery", &[
        ("3c1b57984c3b36aae6025091f273540f1be3767f", Ttl { otherwise: 0 },
            &["f5f7bd3a3aa4a63c507c1155c5ea1219b350d992"]),
    ]),
    ("bsm/redislock", &[
        ("be5bfdce0a8fff90369347691707cb388c316070", Ttl { otherwise: -3 },
            &["6484da7d58920897fdc22b7f9afd1a3d47524ea8"]),
        ("c240afb0cd889868cfabeaa24af8196a4fd7ec28", Obtain, &["80a1b5f2cfccec3b7119ba7721d2127682b691a7"]),
        ("7cda43add86923b2c2d01bd7c3b289097c795ea9", Obtain, &["eb0c00d98f6f33b4262419a509002884540f30be"]),
        ("e078fd4bf192d07330dffc87c3c280771c941522", RenewAll(Status), &["5a22d7e8431313862816d4416b5e46dd70fc340d"]),
        ("4d1f5b6d5983f69216883f759ece8642e2ab99e7", ReleaseAll(Status), &["9470c810040e272ee6c579d8d4331aaf6332a7b1"]),
        ("45739ce16562680f812980e1245612dc45ae92a3", ShortestTtl, &["66e1084c2d842a7e8c271925aae90219fac4e129"]),
    ]),
    ("rslock", &[
        ("f0cfe2368cf2f393b1ad4d1c736ebad2309e2f12", Renew(Count), &["17a49af0c4b1a9034503fa84f3570f5ca76c4cbf"]),
    ]),
    ("go-zero", &[
        ("e1699fa3fd58a671322f225f68644b302540b7ba", AcquireOrRenew(Status),
            &["dbecad63894903ddf755d05d73a3eb7432ef75c0"]),
    ]),
    ("redlock for Ruby", &[
        ("2039eb4fab25e80ebb97b3df5684da32339cf5e7", RenewOrAcquireIfAsked,
            &["a90bf4be8a6e440e3cc24540eb2f9ff1e16fbcc3", "ceb2b2062e40c51a2b3963fd078bc71f11bdc65c"]),
        ("05be02574de4726c941869c5dfd926a3367f50f9", GetWithTtl { is_null_if_free: false },
            &["cd1ae9bb543136ebc0a80a277cd59a7cec83b296", "78d2ca48a6dc9ef6892059792a3a0c5237733d64"]),
    ]),
    ("@sesamecare-oss/redlock", &[
        ("f474e906d46c85f8fc919a80014a8ae061649839", AfterDatabase(&AcquireAll),
            &["1b77b94aa78451d55dfa97e18819bfbfc596cb5b"]),
        ("f9d70365ab197504cb64cf0256ea302f7871a69a", AfterDatabase(&RenewAll(Count)),
            &["820e9778d2b6733e9ed771e4be90ae73a95a6f3b"]),
        ("5cd265aaee6e389783bfa81af52957e56f540a7a", AfterDatabase(&ReleaseAll(Count)),
            &["df51f6837dcfe303d334e6abea9aeae192bab216"]),
    ]),
    ("aioredlock", &[
        ("3ff2e6621641247ac52f633e7e23ad941ccd6fe5", AcquireOrRenew(StatusOrError),
            &["c75a9bf1538efcdb1f383acc3e273c5089d57e58"]),
        ("67a92d7c55b50f8f7876ed2e78adef9340fa41d8", Release(CountOrError),
            &["241e4ca540a1cc4ec1f32d9eb9f879e607d7e6e5"]),
        ("80d56b7538667158f41931b1d10a576b1386583d", SecondsOrError, &["f908d3f43dbcabc68fc0c9ecaf1fa4a285ecdb0a"]),
    ]),
    ("sherlock", &[
        ("3600e7a6186a8de3e71b59f03bd63113e34e77f3", InSeconds(&Acquire(Count)),
            &["7bcdefae3714859f68f1f2377bddae74a1af9391"]),
        ("afe068b237fb87cc8926675d1330f42f716a4549", Release(Count), &["bfb9f817b2e860fe4fc58656b2bf657d3fdc2be1"]),
        ("b83d5482799ed971d9bcd2f66b12f2d8bc86b780", InSeconds(&Renew(Count)),
            &["8a7fdef25bdef981900f982f5773edaf35000372"]),
        ("153a41652d68ab8d622d1c23cd5ce8b4fb6e73d0", InKeys(&InSeconds(&Acquire(Count))),
            &["a4fec7708e82eff2f04b4b6cc5327db06fab7634"]),
        ("411576046c1e96dca273fea8bb95eae4d992e484", InKeys(&Release(Count)),
            &["55aab60f930aa7812474a8f26f53a209edf7b8e1"]),
    ]),
    ("Laravel", &[
        ("3aca58350f70c87e14534e1ced161b4fec67f70b", InSeconds(&RenewOrPersist),
            &["d5f94f1848f0c54fff99d99dbc4d54184a157c02"]),
    ]),
    ("redlock-universal", &[
        ("36c10c6fc9922a72a38c394a713b858c58c2128b", RenewInTime, &["c000e088bd4aca36ab429d3b7a16fc736f4cb6f1"]),
        ("2e3efd52d9e00a7dd51d064513637302eca50b81", GetWithTtl { is_null_if_free: true },
            &["994908155dadb1bed08a5af6dee7fedf956c4826"]),
        ("3b5437aa9b994ac4b64fda0ddbd4473d139334d9", Refused("acquireBatch is not supported; acquire each lock"),
            &["514d8d1b08387624661da2a9098d3949b633eb3a"]),
    ]),
    ("node-redis-warlock", &[
        ("2e4c41c05137ee2dfc0ef07079438c91e827d45e", Release(Count),
            &["8797e0a1d8a2721e3b17f21ae1236166a81be165", "5cc368fb92acd8fee3a986dc8e971d6cf28c3b44"]),
        ("c5ff8eb984565b1c9e962e833e2c02b3c9d162c0", InKeys(&TimeFirst(&RenewAll(StatusOrZero))),
            &["78d3bb55c589f1b2edf66f3527f5017f8dfcd6bb"]),
    ]),
    ("Redisson", &[
        ("8d2be896ebc2c2c8696eb1b7552b835e44b6feaf", Redisson(RLock::Lock),
            &["149c5a8bf18676fd99e9e6e24923bd64d9b62f94"]),
        ("4ce76719d3a8a7f14535008627fccef2fb7abd0f", Redisson(RLock::Unlock),
            &["6866459238a13a701d42f4971f12d9f3a50e2442"]),
        ("d845a7592e93a25a6b838a5a5a8ee4005fe25bca", Redisson(RLock::Renew),
            &["8e19a1ddbdee9138df9f32a480c57addab4353d1"]),
        ("e9cfa1a0016d10a52019dd6cfa56ace4f59da0c6", Redisson(RLock::RenewEach),
            &["6a3d31570dc6f4b0bd32bcdc8e75667747c6f635"]),
        ("b284020b517e887147d9a98131e38ac071907215", Redisson(RLock::Expire),
            &["3fd750e0b43af99dbd223e5523718f18cded3664"]),
        ("5c78f8e0f1a5e0043cabf78f4b3533d025d4f43f", Delete, &["605e338249a7a1d40df83b04f7658354f883b41b"]),
        ("c22f9474304786bf66ecce7ad27757f8991bd42e", Probe, &["444506ed6079843ae4590ff6caf5f677dae3a35f"]),
        ("04e37063e4fcb1922084460dca53b44db61e66f3", Probe, &[]),
        ("1de9b2f7ab20baa2f63c8123be07b729810ae24f", Refused(OLD_REDISSON),
            &["9401052d872adfd0179ef8c8e8c028512707629a"]),
        ("a843172f012d13cdf3432683c3782531455ab8f9", Refused(OLD_REDISSON),
            &["dad0f8d619e548e04f21fb48d50be5034df3adae"]),
        ("9699407d792ae29320ba2d917faacf1d710e166e", Refused(OLD_REDISSON),
            &["3ffe249c16dee540ac8ab32e39bd408626b9aff7"]),
        ("844e5931cc2e0db6a5e4aa91a91771ddd54cb012", Refused(OLD_REDISSON),
            &["778cea8aada230ae060b432fc333adaec85f2f4c"]),
    ]),
];
