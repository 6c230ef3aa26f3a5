//! Recent responses with their translations, so that a response that many clients receive is translated once.
//!
//! A repeated request usually has the same response, apart from the header. Its translation is used again only if all
//! bytes are the same, so that it can never be outdated or belong to a caller with other permissions. The Consul API
//! has no such response: it passes the version of the content, and has the permissions in the key.

use std::{
    collections::{HashMap, VecDeque},
    hash::Hash,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use prost::encoding::decode_varint;

/// The encoded beginning of field 1, which is the header of each response.
const HEADER_TAG: u8 = 0x0a;

/// The approximate memory of an entry beside its response and translation.
const OVERHEAD_LEN: usize = 512;

/// Translations of recent responses, by request.
#[derive(Debug)]
pub(crate) struct Recent<K, T> {
    kept: Arc<Mutex<Kept<K, T>>>,
    /// The limit for all entries, in bytes. An entry may take a quarter of it.
    len_max: usize,
}

#[derive(Debug)]
struct Kept<K, T> {
    responses: HashMap<K, Translated<T>>,
    /// The requests, oldest first.
    requests: VecDeque<K>,
    len: usize,
}

#[derive(Debug)]
struct Translated<T> {
    message: Bytes,
    translation: T,
    len: usize,
}

/// The header of an encoded response, and the rest. `None` if the response does not begin with its header.
pub(crate) fn split_header(response: &Bytes) -> Option<(Bytes, Bytes)> {
    let mut rest = response.strip_prefix(&[HEADER_TAG])?;
    let len = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
    let begin = response.len() - rest.len();
    let end = begin.checked_add(len).filter(|end| *end <= response.len())?;
    Some((response.slice(begin..end), response.slice(end..)))
}

// === impl Recent ===

impl<K: Clone + Eq + Hash, T: Clone> Recent<K, T> {
    pub(crate) fn new(len_max: usize) -> Self {
        let kept = Kept {
            responses: HashMap::new(),
            requests: VecDeque::new(),
            len: 0,
        };
        Self {
            kept: Arc::new(Mutex::new(kept)),
            len_max,
        }
    }

    /// The translation of `message`, the response to `request` without its header. If it is not known, `translate`
    /// returns it together with its length in memory.
    pub(crate) fn get_or_translate<E>(
        &self,
        request: K,
        message: &Bytes,
        translate: impl FnOnce() -> Result<(T, usize), E>,
    ) -> Result<T, E> {
        if let Some(translation) = self.find(&request, message) {
            return Ok(translation);
        }
        let (translation, len) = translate()?;
        let len = message.len() + len + OVERHEAD_LEN;
        if len <= self.len_max / 4 {
            // A copy, because the message may be a part of a larger buffer.
            let translated = Translated {
                message: Bytes::copy_from_slice(message),
                translation: translation.clone(),
                len,
            };
            self.lock().insert(request, translated, self.len_max);
        }
        Ok(translation)
    }

    fn find(&self, request: &K, message: &Bytes) -> Option<T> {
        let (known, translation) = {
            let kept = self.lock();
            let found = kept.responses.get(request)?;
            (found.message.clone(), found.translation.clone())
        };
        // Compared without the lock, because messages can be long.
        (known == message).then_some(translation)
    }

    fn lock(&self) -> MutexGuard<'_, Kept<K, T>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K, T> Clone for Recent<K, T> {
    fn clone(&self) -> Self {
        Self {
            kept: Arc::clone(&self.kept),
            len_max: self.len_max,
        }
    }
}

// === impl Kept ===

impl<K: Clone + Eq + Hash, T> Kept<K, T> {
    fn insert(&mut self, request: K, translated: Translated<T>, len_max: usize) {
        self.len += translated.len;
        match self.responses.insert(request.clone(), translated) {
            Some(replaced) => self.len -= replaced.len,
            None => self.requests.push_back(request),
        }
        while self.len > len_max {
            let oldest = self
                .requests
                .pop_front()
                .and_then(|oldest| self.responses.remove(&oldest));
            self.len -= oldest.map_or(0, |oldest| oldest.len);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    /// Whether the response was translated again.
    fn translates(recent: &Recent<u8, Bytes>, request: u8, message: &Bytes) -> bool {
        let mut is_translated = false;
        let translation = recent.get_or_translate(request, message, || {
            is_translated = true;
            Ok::<_, Infallible>((message.clone(), message.len()))
        });
        assert_eq!(translation, Ok(message.clone()));
        is_translated
    }

    #[test]
    fn only_equal_responses_to_a_request_share_their_translation() {
        let recent = Recent::new(1 << 20);
        let [first, second] = [b"first", b"other"].map(|text| Bytes::from_static(text));
        for (request, message, expected) in [
            (1, &first, true),
            (1, &first, false),
            (2, &first, true),
            (1, &second, true),
            (1, &second, false),
            (1, &first, true),
        ] {
            assert_eq!(translates(&recent, request, message), expected, "{request} {message:?}");
        }
    }

    #[test]
    fn kept_responses_have_a_limit() {
        let recent = Recent::new(1 << 20);
        let message = Bytes::from(vec![0; 60_000]);
        for request in 0..100 {
            assert!(translates(&recent, request, &message));
        }
        {
            let kept = recent.lock();
            assert!(kept.len <= recent.len_max);
            assert_eq!((kept.responses.len(), kept.requests.len()), (8, 8));
        }
        assert!(translates(&recent, 0, &message) && !translates(&recent, 99, &message));
        let long = Bytes::from(vec![0; 200_000]);
        assert!(translates(&recent, 1, &long) && translates(&recent, 1, &long));
    }
}
